//! `cargo xtask web`: compiles the browser client to WebAssembly and generates its JavaScript
//! bindings.
//!
//! The hand-written modules are in `client-wasm/js`. A module is bundled as soon as `client.js`
//! imports it. The `npm` module builds the npm package.

mod bundle;
mod names;
mod released;
mod syntax;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use libdeflater::{CompressionLvl, Compressor};
use wasm_bindgen_cli_support::{Bindgen, EncodeInto};

use crate::process::{Result, Task};
use crate::tools;
use crate::workspace::Workspace;
use bundle::Bundler;
use syntax::Script;

/// The relative paths and contents of a directory's files.
pub(crate) type Files = BTreeMap<String, Vec<u8>>;

/// Reads the named files from a directory, and fails if it directly contains any others.
pub(crate) fn read_all(dir: &Path, names: &[&str]) -> Result<Files> {
    let mut files = Files::new();
    for name in names {
        files.insert(
            (*name).to_owned(),
            fs::read(dir.join(name)).map_err(|e| format!("{name}: {e}"))?,
        );
    }
    let listed = fs::read_dir(dir)?.flatten().filter(|it| it.path().is_file()).count();
    if listed != names.len() {
        return Err(format!("{} has {listed} files; {names:?} lacks some", dir.display()).into());
    }
    Ok(files)
}

pub(crate) fn run(workspace: &Workspace) -> Result {
    sync_dir(&workspace.client(), &build(workspace)?)?;
    eprintln!("wrote the browser client to {}", workspace.client().display());
    Ok(())
}

/// Prints the size of the files that a page loads.
pub(crate) fn report_size(workspace: &Workspace) -> Result {
    print_sizes(&build(workspace)?)
}

/// Builds the browser client and returns the files that the server serves under `/client/`.
fn build(workspace: &Workspace) -> Result<Files> {
    let mut modules = modules(workspace)?;
    let mut files = released::files(&workspace.root.join("client-wasm/released"))?;
    files.extend(take_optional_entries(&mut modules)?);
    let wasm = modules.remove("rollcall_bg.wasm").ok_or("the WebAssembly module was not built")?;
    let wasm_name = hashed_name("rollcall_bg", &wasm, "wasm");
    let location = [("\"../rollcall_bg.wasm\"".to_owned(), format!("\"./{wasm_name}\""))];
    let download = modules.get_mut("loading/download.js").ok_or("download.js does not exist")?;
    *download = Script::parse("download.js", str::from_utf8(download)?)?.replace(&location)?.into();
    let mut bundler = Bundler::new(&modules);
    let standalone = with_types(&bundler.bundle("node.js")?);
    // The client bundle that the server serves loads the HTTP fallback only when it is needed, so
    // build the fallback as a separate file.
    let polling = bundler.bundle("transport/polling.js")?.into_bytes();
    let polling_name = hashed_name("polling", &polling, "js");
    let location = [("\"./polling.js\"".to_owned(), format!("\"./{polling_name}\""))];
    let loader = Script::parse(
        "served_polling.js",
        str::from_utf8(&modules["transport/served_polling.js"])?,
    )?;
    modules.insert("transport/polling.js".to_owned(), loader.replace(&location)?.into());
    let entry = with_types(&Bundler::new(&modules).bundle("served.js")?);
    files.extend([
        (wasm_name, wasm),
        (polling_name, polling),
        (hashed_name("rollcall", &entry, "js"), entry.clone()),
        ("rollcall.js".to_owned(), entry),
        ("rollcall.standalone.js".to_owned(), standalone),
    ]);
    files.extend(modules.remove_entry("rollcall.d.ts"));
    Ok(files)
}

/// Bundles `elements.js` and `retry.js`, which the server serves but the main bundle,
/// `rollcall.js`, does not load. `elements.js` imports the `rollcall.js` next to it, so that the
/// HTML elements and the page's own scripts share one copy of the client.
fn take_optional_entries(modules: &mut Files) -> Result<Files> {
    let client = modules.get_mut("elements/client.js").ok_or("elements/client.js is missing")?;
    let location = [("\"rollcall-client\"".to_owned(), "\"./core.js\"".to_owned())];
    *client = Script::parse("client.js", str::from_utf8(client)?)?.replace(&location)?.into();
    modules.insert("elements/core.js".to_owned(), b"export const Rollcall = $core;".to_vec());
    let script_url = b"export const scriptUrl = import.meta.url;";
    modules.insert("elements/location.js".to_owned(), script_url.to_vec());

    let mut bundler = Bundler::new(modules);
    let import = "import{Rollcall as $core}from\"./rollcall.js\";";
    let elements = import.to_owned() + &bundler.bundle("elements.js")?;
    let retry = bundler.bundle("retry.js")?;

    // Remove the modules of these two bundles before the main bundle is built. The bundler
    // generates names by numbering all modules, so extra ones would lengthen the main bundle's
    // names.
    let prefixes = ["elements", "retry.", "common/retries."];
    modules.retain(|name, _| !prefixes.iter().any(|prefix| name.starts_with(prefix)));
    Ok([("elements.js".to_owned(), elements.into()), ("retry.js".to_owned(), retry.into())].into())
}

/// Compiles the client, and returns the generated files together with those in `client-wasm/js`.
pub(crate) fn modules(workspace: &Workspace) -> Result<Files> {
    tools::wasm_target(workspace)?;
    let mut files = bindings(&compile(workspace)?)?;
    add_sources(&workspace.root.join("client-wasm/js"), "", &mut files)?;
    Ok(files)
}

/// Adds the modules and declarations in `dir` and its folders, with `prefix` before their paths.
fn add_sources(dir: &Path, prefix: &str, files: &mut Files) -> Result {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') {
            continue;
        }
        if entry.file_type()?.is_dir() {
            add_sources(&entry.path(), &format!("{prefix}{name}/"), files)?;
        } else if [".js", ".d.ts"].iter().any(|end| name.ends_with(end)) {
            files.insert(format!("{prefix}{name}"), fs::read(entry.path())?);
        }
    }
    Ok(())
}

/// Prepends a `@ts-self-types` comment to a JavaScript module. Some runtimes use that comment to
/// find the module's type declarations, `rollcall.d.ts`.
fn with_types(code: &str) -> Vec<u8> {
    format!("// @ts-self-types=\"./rollcall.d.ts\"\n{code}").into()
}

/// A file name with the content's 64-bit FNV-1a hash. `server/build.rs` marks files with such names
/// as immutable.
fn hashed_name(stem: &str, content: &[u8], extension: &str) -> String {
    let hash = content.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    });
    format!("{stem}.{hash:016x}.{extension}")
}

/// Compiles `client-wasm` and returns the module's path.
fn compile(workspace: &Workspace) -> Result<PathBuf> {
    // Build only the `cdylib`. If an `rlib` is built too, cargo links without LTO and the module is
    // twice as large.
    cargo("rustc --lib --crate-type cdylib")
        // A small stack suffices, because the client does not recurse. It also shrinks the module:
        // static data lies after the stack in WebAssembly memory, so a smaller stack gives that
        // data lower addresses, which encode in fewer bytes.
        .args(["--", "-Clink-arg=-zstack-size=262144"])
        .run(&workspace.root)?;
    Ok(workspace.target.join("wasm32-unknown-unknown/wasm/rollcall_client_wasm.wasm"))
}

/// The arguments with which cargo selects the browser client.
pub(crate) const PACKAGE: [&str; 4] =
    ["--package", "rollcall-client-wasm", "--target", "wasm32-unknown-unknown"];

/// A cargo command for the browser client. All such commands use the same settings, so that they
/// reuse each other's compiled procedural macros.
pub(crate) fn cargo(command: &str) -> Task {
    let task = Task::words(&format!("cargo {command} --locked --profile wasm")).args(PACKAGE);
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let Some(home) = home.or_else(|| Some(std::env::home_dir()?.join(".cargo"))) else {
        return task;
    };
    // Remap the paths in panic messages, so that the module is identical on every machine.
    let flag = format!("--remap-path-prefix={}=crates", home.join("registry/src").display());
    task.arg("--config").arg(format!("target.wasm32-unknown-unknown.rustflags=[{flag:?}]"))
}

/// Runs wasm-bindgen, and returns the final module, its JavaScript bindings and the type
/// declarations.
fn bindings(module: &Path) -> Result<Files> {
    let describe = |error| format!("wasm-bindgen: {error:#}");
    let mut output = Bindgen::new()
        .input_path(module)
        .out_name("rollcall")
        .web(true)
        .map_err(describe)?
        .typescript(true)
        // Every supported runtime has `TextEncoder.encodeInto`, so omit the fallback code.
        .encode_into(EncodeInto::Always)
        .remove_name_section(true)
        .remove_producers_section(true)
        .generate_output()
        .map_err(describe)?;
    let inline = output.snippets().values().any(|list| !list.is_empty());
    if inline || !output.local_modules().is_empty() {
        // Refuse JavaScript that the Rust code embeds through wasm-bindgen. Such snippets become
        // extra files, which the server would have to serve and the npm package would have to
        // include.
        return Err("client-wasm brings inline JavaScript; put it into client-wasm/js".into());
    }
    let types = output.ts().and_then(|types| types.split_once("export type InitInput ="));
    // Drop the type declarations of wasm-bindgen's init functions, because the package's entry
    // points load the WebAssembly module themselves.
    let (types, _loading) = types.ok_or("wasm-bindgen's types do not end in those of loading")?;
    let types = types.into();
    let edits = GROWTH_CHECKS
        .into_iter()
        .chain([LONG_STRINGS, DEBUG_STRINGS, OPAQUE_EXPORTS])
        .chain(LOADING);
    let mut edits: Vec<_> = edits.map(|(from, to)| (from.to_owned(), to.to_owned())).collect();
    let mut names = BTreeSet::new();
    for import in output.wasm_mut().imports.iter_mut() {
        if let Some(short) = short_import(&import.name).filter(|it| names.insert(it.clone())) {
            edits.push((std::mem::replace(&mut import.name, short.clone()), short));
        }
    }
    let script = Script::parse("rollcall_bindings.js", output.js())?.replace(&edits)?;
    let script = Script::parse("rollcall_bindings.js", &script)?.without(&UNUSED_STATEMENTS)?;
    let wasm = output.wasm_mut().emit_wasm();
    let inline = format!("export const WASM_BASE64 = {:?};\n", BASE64_STANDARD.encode(&wasm));
    Ok(Files::from([
        ("rollcall.d.ts".to_owned(), types),
        ("rollcall_bindings.js".to_owned(), script.into_bytes()),
        ("rollcall_bg.wasm".to_owned(), wasm),
        ("rollcall_wasm.js".to_owned(), inline.into_bytes()),
    ]))
}

/// Replacements in wasm-bindgen's JavaScript, for its checks of whether the memory has grown.
///
/// That code caches views of the module's memory, and expects growth to detach the old buffer. On
/// React Native's engine, Hermes, the WebAssembly polyfill polywasm cannot detach a buffer. The new
/// checks therefore compare the cached buffer with the current one.
const GROWTH_CHECKS: [(&str, &str); 2] = [
    (
        "cachedUint8ArrayMemory0.byteLength === 0",
        "cachedUint8ArrayMemory0.buffer !== wasm.memory.buffer",
    ),
    (
        "cachedDataViewMemory0.buffer.detached === true",
        "cachedDataViewMemory0.buffer !== wasm.memory.buffer",
    ),
];

/// The bindings copy a string's leading ASCII characters in a loop, and the rest with `encodeInto`.
/// This replacement skips the loop for a long string, where it is about 30 times slower.
const LONG_STRINGS: (&str, &str) = ("offset < len", "offset < len && len < 8192");

/// Replaces the bindings' large formatter of JavaScript values with `String`, because only a panic
/// uses it.
const DEBUG_STRINGS: (&str, &str) = ("debugString(arg1)", "String(arg1)");

/// Wraps the module's exports in proxies, through which V8 does not inline calls. The V8 of Node.js
/// 22 otherwise inlines calls into the module, and aborts the process if it must deoptimize the
/// caller during a call that returns an object.
const OPAQUE_EXPORTS: (&str, &str) = (
    "instance.exports",
    "Object.fromEntries(Object.entries(instance.exports).map(([name, it]) => \
     [name, typeof it === 'function' ? new Proxy(it, {}) : it]))",
);

/// Replacements in wasm-bindgen's JavaScript that change how it loads.
///
/// They create the `TextEncoder` and `TextDecoder` only when the module is instantiated, because
/// Jest's jsdom environment lacks both during the import. They also drop the code that loads the
/// module from other kinds of source, because our loader always passes its bytes.
const LOADING: [(&str, &str); 4] = [
    (
        "let cachedTextDecoder = new TextDecoder('utf-8', { ignoreBOM: true });",
        "let cachedTextDecoder;",
    ),
    ("const cachedTextEncoder = new TextEncoder();", "let cachedTextEncoder;"),
    (
        "wasmModule = module;",
        "cachedTextDecoder = new TextDecoder('utf-8', { ignoreBOM: true }); cachedTextEncoder = new TextEncoder();",
    ),
    (
        "__wbg_load(await module_or_path, imports)",
        "WebAssembly.instantiate(module_or_path, imports)",
    ),
];

/// The beginnings of the top-level statements that the replacements above make unnecessary, and
/// that are removed.
const UNUSED_STATEMENTS: [&str; 3] =
    ["function debugString(", "cachedTextDecoder.decode()", "async function __wbg_load("];

/// Shortens a wasm-bindgen import name to the last digits of its hash, because hashes compress
/// badly. Those digits are still enough to make the WebAssembly module fail to load with mismatched
/// JavaScript bindings.
fn short_import(name: &str) -> Option<String> {
    let (_, hash) = name.strip_prefix("__wbg_")?.rsplit_once('_')?;
    (hash.len() == 16).then(|| format!("_{}", &hash[11..]))
}

/// Makes `dir` contain exactly `files`. Unchanged files directly in `dir` keep their modification
/// time, so that they trigger no rebuild.
pub(crate) fn sync_dir(dir: &Path, files: &Files) -> Result {
    fs::create_dir_all(dir)?;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let wanted = entry.file_name().to_str().is_some_and(|name| files.contains_key(name));
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else if !wanted {
            fs::remove_file(entry.path())?;
        }
    }
    for (name, content) in files {
        let path = dir.join(name);
        if fs::read(&path).ok().as_ref() != Some(content) {
            fs::create_dir_all(path.parent().unwrap_or(dir))?;
            fs::write(path, content)?;
        }
    }
    Ok(())
}

/// Prints the files' raw and gzipped sizes.
fn print_sizes(files: &Files) -> Result {
    let mut totals = (0, 0);
    eprintln!("{:<36}{:>10}{:>10}", "browser client, bytes", "raw", "gzip");
    let entry = str::from_utf8(&files["rollcall.js"])?;
    let is_loaded = |name: &str| {
        name == "rollcall.js" || (name.ends_with(".wasm") && entry.contains(&format!("./{name}\"")))
    };
    for (name, content) in files.iter().filter(|(name, _)| is_loaded(name)) {
        let packed = gzip_size(content)?;
        eprintln!("  {name:<34}{:>10}{packed:>10}", content.len());
        totals = (totals.0 + content.len(), totals.1 + packed);
    }
    eprintln!("  {:<34}{:>10}{:>10}", "together", totals.0, totals.1);
    Ok(())
}

/// A file's gzipped size, with the same compression as the server uses (`server/build.rs`).
pub(crate) fn gzip_size(content: &[u8]) -> Result<usize> {
    let mut compressor = Compressor::new(CompressionLvl::best());
    let mut buffer = vec![0; compressor.gzip_compress_bound(content.len())];
    Ok(compressor.gzip_compress(content, &mut buffer)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sync_removes_stale_files_and_leaves_unchanged_ones() {
        let dir = std::env::temp_dir().join(format!("xtask-web-{}", std::process::id()));
        fs::create_dir_all(dir.join("stale")).expect("the directory is writable");
        fs::write(dir.join("stale.js"), "old").expect("the directory is writable");
        let files =
            Files::from([("a.js".into(), b"one".to_vec()), ("b/c.js".into(), b"two".to_vec())]);
        sync_dir(&dir, &files).expect("the directory is writable");
        let time = |name: &str| {
            fs::metadata(dir.join(name)).and_then(|data| data.modified()).expect("was written")
        };
        let before = time("a.js");
        sync_dir(&dir, &files).expect("the directory is writable");
        assert_eq!(time("a.js"), before, "an unchanged file was written again");
        let mut names: Vec<_> = fs::read_dir(&dir)
            .expect("the directory exists")
            .map(|entry| entry.expect("the directory is readable").file_name())
            .collect();
        names.sort();
        assert_eq!(names, ["a.js", "b"]);
        assert_eq!(fs::read(dir.join("b/c.js")).expect("the file was written"), b"two");
        fs::remove_dir_all(&dir).expect("the directory is removable");
    }

    #[test]
    fn only_hashed_imports_are_shortened() {
        assert_eq!(short_import("__wbg_set_code_7999ea6b8ee3441b").as_deref(), Some("_3441b"));
        assert_eq!(short_import("__wbg_watch_new"), None);
        assert_eq!(short_import("__wbindgen_generic_0000000000000001"), None);
    }
}
