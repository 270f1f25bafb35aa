#!/bin/sh
# Publishes the npm packages in a directory, such as `target/dist/registry`, to npm's configured registry.
# After a failure, run it again: it skips the files that the registry already has.
# With --partial, platforms may be missing, as for a private registry.
set -eu

cd "${1:?usage: publish.sh DIRECTORY [--partial]}"

manifest() {
    tar -xzOf "$1" package/package.json | node -p "const manifest = JSON.parse(fs.readFileSync(0)); $2"
}

# A published version cannot be replaced, so check before the first upload.
if [ "$(manifest ./rollcall-server-[0-9]*.tgz '"optionalDependencies" in manifest ? "yes" : "no"')" != yes ]; then
    echo "error: $1 has no rollcall-server package for a registry; use target/dist/registry" >&2
    exit 1
fi

# Anyone could claim the name of a platform package that was never published.
platforms='Object.entries(manifest.optionalDependencies).map((entry) => entry.join("-")).join(" ")'
for platform in $(manifest ./rollcall-server-[0-9]*.tgz "$platforms"); do
    if [ ! -f "$platform.tgz" ] && [ "${2:-}" != --partial ]; then
        echo "error: $1 lacks $platform.tgz; add every platform's package, or append --partial for a private registry" >&2
        exit 1
    fi
done

# `rollcall-server` follows its platform packages, because an install silently omits a missing one.
for file in ./rollcall-server-[a-z]*.tgz ./rollcall-server-[0-9]*.tgz ./rollcall-client-*.tgz; do
    package=$(manifest "$file" 'manifest.name + "@" + manifest.version')
    checksum=$(node -p 'require("node:crypto").createHash("sha1").update(fs.readFileSync(0)).digest("hex")' <"$file")
    if [ "$(npm view "$package" dist.shasum 2>/dev/null)" = "$checksum" ]; then
        echo "$package is already published"
    else
        # A release candidate must not become `latest`.
        case $package in
            *@*-*) npm publish "$file" --tag next ;;
            *) npm publish "$file" ;;
        esac
    fi
done
