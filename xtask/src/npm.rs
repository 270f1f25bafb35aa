//! `cargo xtask npm`: writes the browser client as the npm package `rollcall-client`.
//!
//! It publishes nothing. It needs Node.js and npm, to translate the WebAssembly module for React
//! Native.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::process::{Result, Task, on_path};
use crate::web::{self, Files};
use crate::workspace::Workspace;
use crate::{javascript, pages, tools};

/// Writes the npm package's tarball and unpacks it into a directory next to it, so that tests and
/// linters see exactly the code that is shipped.
///
/// Only `cargo xtask dist` adds the third-party licence notices, because the tool that collects
/// them takes a minute to install.
pub(crate) fn run(workspace: &Workspace) -> Result {
    require_node()?;
    let (tarball, dir) = (tarball(workspace), package_dir(workspace));
    pack(workspace, &workspace.root.join(OUTPUT), Files::new())?;
    web::sync_dir(&dir, &Files::new())?;
    Task::words("tar --strip-components=1 -xf").arg(tarball.display().to_string()).run(&dir)?;
    eprintln!("wrote the npm package; in an application: npm install {}", tarball.display());
    Ok(())
}

/// Fails unless the programs that [`pack`] runs are installed. Call it before a long build.
pub(crate) fn require_node() -> Result {
    if let Some(missing) = ["node", "npm"].into_iter().find(|program| !on_path(program)) {
        let advice =
            "install Node.js 18 or newer and npm, which build the JavaScript client's package";
        return Err(format!("`{missing}` is not on the PATH; {advice}").into());
    }
    Ok(())
}

/// Writes the package's tarball to `dir`, with these additional files.
pub(crate) fn pack(workspace: &Workspace, dir: &Path, mut files: Files) -> Result {
    files.extend(web::modules(workspace)?);
    files.retain(|name, _| !["served.js", "transport/served_polling.js"].contains(&name.as_str()));
    add_commonjs(workspace, &mut files)?;
    files.extend(pages::for_package(&workspace.root, "client-wasm/README.md", &PAGES)?);
    add(workspace, &mut files, "protocol.d.ts", "docs/reference/schema/rollcall.d.ts")?;
    add(workspace, &mut files, "LICENSE-MIT", "LICENSE-MIT")?;
    add(workspace, &mut files, "LICENSE-APACHE", "LICENSE-APACHE")?;
    files.insert("package.json".to_owned(), manifest(repository()).into_bytes());
    web::sync_dir(&dir.join("package"), &files)?;
    translate(workspace, &dir.join("package"))?;
    compress(dir, TARBALL)
}

/// Adds the entry points with which `require` loads the client's Yjs integration. They use copies
/// of the integration's modules that import the CommonJS build of Yjs. The reason is in
/// `client-wasm/commonjs/select.cjs`.
fn add_commonjs(workspace: &Workspace, files: &mut Files) -> Result {
    let mut copies = web::read_all(&workspace.root.join("client-wasm/commonjs"), &COMMONJS)?;
    for (path, content) in files.iter() {
        let (name, from, to) = match path.as_str() {
            "yjs.js" => ("yjs.js", "\"./yjs/", "\"./"),
            "react/yjs.js" => ("hook.js", "\"./", "\"../react/"),
            _ if path.starts_with("yjs/") => (&path["yjs/".len()..], "\"./", "\"./"),
            _ => continue,
        };
        let code = str::from_utf8(content)?
            .replace(from, to)
            .replace(r#"import * as Y from "yjs";"#, r#"import { Y } from "./library.cjs";"#)
            .replace(r#"from "rollcall-client/yjs";"#, r#"from "./yjs.js";"#);
        copies.insert(name.to_owned(), code.into_bytes());
    }

    files.extend(copies.into_iter().map(|(name, code)| (format!("commonjs/{name}"), code)));
    Ok(())
}

/// Replaces the directory `package` in `dir` with a tarball.
pub(crate) fn compress(dir: &Path, tarball: &str) -> Result {
    // The public registry rejects a tarball that has entries for directories.
    let files = Task::words("find package -type f").output(dir)?;
    let mut files: Vec<_> = files.lines().collect();
    files.sort_unstable();
    tools::compress(dir, &files, tarball)?;
    Ok(fs::remove_dir_all(dir.join("package"))?)
}

/// The `repository` field of a package that GitHub Actions builds. Trusted publishing requires it
/// to name the workflow's repository.
pub(crate) fn repository() -> Option<Value> {
    let server = std::env::var("GITHUB_SERVER_URL").ok()?;
    let name = std::env::var("GITHUB_REPOSITORY").ok()?;
    Some(json!({ "type": "git", "url": format!("git+{server}/{name}.git") }))
}

/// Adds a translation of the package's WebAssembly module into JavaScript, for runtimes without
/// WebAssembly.
fn translate(workspace: &Workspace, package: &Path) -> Result {
    let code = Task::new("node")
        .arg(workspace.root.join("xtask/translate/translate.mjs").display().to_string())
        .arg(package.join("rollcall_bg.wasm").display().to_string())
        .output(&javascript::install_translator(workspace)?)?;
    Ok(fs::write(package.join("rollcall_translated.js"), code)?)
}

/// The npm package's additional entry points, each with the name of its `.js` and `.d.ts` files in
/// `client-wasm/js`.
const ENTRIES: [(&str, &str); 7] = [
    ("ai", "ai"),
    ("elements", "elements"),
    ("react", "react"),
    ("react-yjs", "react_yjs"),
    ("retry", "retry"),
    ("socket.io", "socket_io"),
    ("yjs", "yjs"),
];

const COMMONJS: [&str; 4] = ["library.cjs", "react_yjs.cjs", "select.cjs", "yjs.cjs"];

/// The documentation pages that the npm package includes in addition to those that every client
/// package includes.
const PAGES: [&str; 6] = [
    "docs/clients/elements.md",
    "docs/clients/react.md",
    "docs/clients/vue-and-svelte.md",
    "docs/guides/editor.md",
    "docs/guides/socket-io.md",
    "docs/guides/streamed-answers.md",
];

/// The output directory. It ignores `CARGO_TARGET_DIR`, so that the documented path always holds.
const OUTPUT: &str = "target/npm";
pub(crate) const TARBALL: &str = concat!("rollcall-client-", env!("CARGO_PKG_VERSION"), ".tgz");

fn tarball(workspace: &Workspace) -> PathBuf {
    workspace.root.join(OUTPUT).join(TARBALL)
}

/// The directory with the tarball's contents.
pub(crate) fn package_dir(workspace: &Workspace) -> PathBuf {
    workspace.root.join(OUTPUT).join("rollcall-client")
}

/// Installs the tarball into `project`.
pub(crate) fn install(workspace: &Workspace, project: &Path) -> Result {
    Task::words("npm install --offline --no-save --no-package-lock --no-audit --no-fund")
        .arg(tarball(workspace).display().to_string())
        .run(project)
}

fn add(workspace: &Workspace, files: &mut Files, name: &str, source: &str) -> Result {
    let content = fs::read(workspace.root.join(source)).map_err(|e| format!("{source}: {e}"))?;
    files.insert(name.to_owned(), content);
    Ok(())
}

/// Generates `package.json` as text, because the first matching condition in `exports` wins, so
/// order matters.
///
/// - The entry points initialize the WebAssembly module, so they are listed as side effects that
///   bundlers must keep.
/// - The peer dependencies have no version range, because npm would refuse the whole package next
///   to another version.
/// - Bundlers for edge runtimes also set `browser`, so their conditions precede it in `./server`.
/// - Jest's jsdom environment sets `browser` and `require`, and cannot parse `import.meta`.
///   Bundlers differ from it in that they also set `module`.
/// - `typesVersions` is for TypeScript's `node10` resolution, the default with CommonJS, which
///   ignores `exports`.
fn manifest(repository: Option<Value>) -> String {
    let repository =
        repository.map(|value| format!("\n  \"repository\": {value},")).unwrap_or_default();
    let version = env!("CARGO_PKG_VERSION");
    let entries = ENTRIES.map(|(entry, file)| {
        // An entry point in `COMMONJS` also has a CommonJS build, which Node.js loads for
        // `require`. The `module` condition gives a bundler the ES module even for `require`, as
        // the Yjs package does for its own modules.
        let required = if COMMONJS.contains(&format!("{file}.cjs").as_str()) {
            format!(
                r#" "module": "./{file}.js", "node": {{ "require": "./commonjs/{file}.cjs" }},"#
            )
        } else {
            String::new()
        };
        format!(
            r#""./{entry}": {{ "types": "./{file}.d.ts",{required} "default": "./{file}.js" }},"#
        )
    });
    let entries = entries.join("\n    ");
    let types = ENTRIES.map(|(entry, file)| format!(r#""{entry}": ["./{file}.d.ts"]"#)).join(", ");
    format!(
        r#"{{
  "name": "rollcall-client",
  "version": "{version}",
  "description": "JavaScript client for Rollcall, a WebSocket server for presence and pub/sub messaging",
  "license": "MIT OR Apache-2.0",{repository}
  "keywords": ["presence", "directory", "sequence", "websocket", "wasm"],
  "type": "module",
  "exports": {{
    ".": {{
      "types": "./rollcall.d.ts",
      "react-native": "./react_native.js",
      "browser": {{ "module": "./rollcall.js", "require": "./node.js", "default": "./rollcall.js" }},
      "node": "./node.js",
      "default": "./rollcall.js"
    }},
    "./react-native": {{ "types": "./rollcall.d.ts", "default": "./react_native.js" }},
    "./server": {{
      "types": "./server.d.ts",
      "node": "./server.js",
      "deno": "./server.js",
      "workerd": "./server.js",
      "edge-light": "./server.js",
      "worker": "./server.js",
      "browser": "./server_browser.js",
      "react-native": "./server_browser.js",
      "default": "./server.js"
    }},
    "./protocol": {{ "types": "./protocol.d.ts" }},
    {entries}
    "./rollcall_bg.wasm": "./rollcall_bg.wasm",
    "./package.json": "./package.json"
  }},
  "types": "./rollcall.d.ts",
  "typesVersions": {{ "*": {{ "react-native": ["./rollcall.d.ts"], {types} }} }},
  "sideEffects": [
    "./node.js", "./react_native.js", "./loading/react_native_globals.js", "./rollcall.js",
    "./client.js", "./elements.js", "./server.js", "./server_browser.js"
  ],
  "peerDependencies": {{ "ai": "*", "react": "*", "socket.io-adapter": "*", "y-protocols": "*", "yjs": "*" }},
  "peerDependenciesMeta": {{
    "ai": {{ "optional": true }},
    "react": {{ "optional": true }},
    "socket.io-adapter": {{ "optional": true }},
    "y-protocols": {{ "optional": true }},
    "yjs": {{ "optional": true }}
  }},
  "engines": {{ "node": ">=20" }}
}}
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_and_the_examples_install_the_tarball() {
        let pages = ["docs/deployment/install.md", "client-wasm/README.md"].map(str::to_owned);
        let examples = ["ai-chat", "answers", "auction", "editor", "team-app"];
        for file in examples.map(|it| format!("examples/{it}/package.json")).iter().chain(&pages) {
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
            let text = fs::read_to_string(path).expect("the file exists");
            assert!(text.contains(TARBALL) && !text.contains("--install-links"), "{file}");
        }
    }

    #[test]
    fn the_manifest_is_json_with_its_conditions_in_order() {
        let text = manifest(Some(json!({ "type": "git" })));
        let json: Value = serde_json::from_str(&text).expect("package.json is JSON");
        assert_eq!(json["version"], env!("CARGO_PKG_VERSION"));
        assert_eq!(json["repository"]["type"], "git");
        let position = |needle: &str| text.find(needle).unwrap_or_else(|| panic!("no {needle}"));
        assert!(position("\"types\": \"./") < position("\"browser\": "));
        assert!(position("\"module\": ") < position("\"require\": "));
        assert!(position("\"browser\": ") < position("\"node\": \"./"));
        assert!(position("\"node\": \"./") < position("  \"default\": \"./"));
        let side_effects = json["sideEffects"].as_array().expect("a list");
        assert!(side_effects.contains(&json["exports"]["."]["node"]));
        assert!(side_effects.contains(&json["exports"]["."]["default"]));
        // Check that each file exists, because bundlers silently ignore a wrong path.
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../client-wasm/js");
        for file in side_effects.iter().filter_map(Value::as_str) {
            assert!(sources.join(file).is_file(), "{file} does not exist");
        }
    }
}
