//! The `types` step of `cargo xtask test`: checks in strict TypeScript that correct uses of the npm
//! package compile and that incorrect ones are rejected, and that the declarations match the code.
//!
//! The test programs are in `client-wasm/types`. The `npm` module builds the package, and the
//! `javascript` module installs the compiler.

use std::fs;
use std::path::Path;

use crate::process::{Result, Task};
use crate::web::{self, Files};
use crate::workspace::Workspace;
use crate::{javascript, npm};

/// The TypeScript test programs and their compiler settings.
const SOURCES: [&str; 8] = [
    "declared.json",
    "declared.ts",
    "exact.ts",
    "manual.json",
    "refused.ts",
    "rooms.ts",
    "surface.ts",
    "tsconfig.json",
];

/// The files of the program in `client-wasm/types/conformance`, which compares the npm package's
/// code with its type declarations.
const CONFORMANCE: [&str; 6] =
    ["intended.js", "main.js", "options.js", "program.js", "samples.js", "signatures.js"];

/// Compiler flags for the two environments to check: Node.js module resolution without DOM types,
/// and bundler resolution with them.
const ENVIRONMENTS: [&[&str]; 2] = [
    &["--module", "nodenext", "--moduleResolution", "nodenext"],
    &["--module", "esnext", "--moduleResolution", "bundler", "--lib", "es2022,dom,dom.iterable"],
];

pub(crate) fn run(workspace: &Workspace) -> Result {
    let project = workspace.root.join("target/types");
    create_project(workspace, &project)?;
    let compiler = javascript::package(workspace, "typescript/bin/tsc").display().to_string();
    // A declaration of the `AppTypes` interface applies to everything that is compiled with it.
    // Each test program that declares it therefore has its own TypeScript project file.
    let declared = ["declared.json", "manual.json"].map(|it| (it, ENVIRONMENTS[0]));
    for (settings, environment) in ENVIRONMENTS.map(|it| (".", it)).into_iter().chain(declared) {
        Task::new("node")
            .args([compiler.as_str(), "--project", settings, "--pretty", "false"])
            .args(environment.iter().copied())
            .run(&project)
            .map_err(|error| format!("{error}\n   the programs are in client-wasm/types"))?;
    }
    import(&project)?;
    conformance(workspace)
}

/// Compares the code of each entry point of the npm package with its type declarations.
fn conformance(workspace: &Workspace) -> Result {
    // Install the comparison program and the npm package among the installed JavaScript tools. From
    // there, they can import TypeScript and the package's peer dependencies.
    let project = javascript::package(workspace, "../conformance");
    let sources = workspace.root.join("client-wasm/types/conformance");
    let mut files = web::read_all(&sources, &CONFORMANCE)?;
    files.insert("package.json".to_owned(), MANIFEST.as_bytes().to_vec());
    web::sync_dir(&project, &files)?;
    npm::install(workspace, &project)?;
    let advice =
        "correct the code or its declaration, or see client-wasm/types/conformance/intended.js";
    Task::new(javascript::NODE.program(workspace)?)
        .arg("main.js")
        .run(&project)
        .map_err(|error| format!("{error}\n   {advice}").into())
}

/// Runs a Node.js script that imports the package by name and calls it, and checks the output.
fn import(project: &Path) -> Result {
    let output = Task::words("node --input-type=module --eval").arg(IMPORT).output(project)?;
    match EXPECTED_OUTPUT.iter().find(|part| !output.contains(*part)) {
        None => Ok(()),
        Some(part) => {
            Err(format!("the package under Node.js says {output:?}, not {part:?}").into())
        }
    }
}

/// Creates a test application in `project` and installs the package into it.
fn create_project(workspace: &Workspace, project: &Path) -> Result {
    web::sync_dir(project, &sources(&workspace.root.join("client-wasm/types"))?)?;
    let readme = fs::read_to_string(npm::package_dir(workspace).join("README.md"))?;
    fs::write(project.join("readme.ts"), example(&readme)?)?;
    let manual = fs::read_to_string(workspace.root.join("docs/clients/javascript.md"))?;
    let (_, section) = manual.split_once("\n## TypeScript\n").ok_or("no section on TypeScript")?;
    fs::write(project.join("manual.ts"), example(&section.replace("```ts\n", "```js\n"))?)?;
    npm::install(workspace, project)
}

/// Extracts the first example of a page as a TypeScript module.
fn example(readme: &str) -> Result<String> {
    let code = readme.split_once("```js\n").and_then(|(_, rest)| rest.split_once("```"));
    let (code, _) = code.ok_or("the package's README has no example in JavaScript")?;
    Ok(format!(
        "declare const console: {{ log(...values: unknown[]): void }};\n{code}export {{}};\n"
    ))
}

fn sources(dir: &Path) -> Result<Files> {
    let mut files = web::read_all(dir, &SOURCES)?;
    files.insert(
        "messages.d.ts".to_owned(),
        fs::read(dir.join("../../docs/reference/schema/rollcall.d.ts"))?,
    );
    files.insert("package.json".to_owned(), MANIFEST.as_bytes().to_vec());
    Ok(files)
}

/// A script that makes two calls to the client library without a server. The WebAssembly module
/// rejects the first. The second panics, because the script has broken the global `Promise`.
const IMPORT: &str = "import { Rollcall } from 'rollcall-client'; \
    const refused = await Rollcall.connect({ servers: [] }).catch((error) => error); \
    console.log(refused.code, refused.field); \
    console.error = console.log; \
    globalThis.Promise = function () {}; \
    try { await Rollcall.connect({ servers: ['ws://127.0.0.1:1'] }) } catch {}";

/// The expected output of the script that imports the npm package: an error, and a logged panic
/// message.
const EXPECTED_OUTPUT: [&str; 2] = [
    "invalid_argument servers\n",
    ":\na promise calls its executor before its constructor returns\n",
];

/// The test application's `package.json`. Like the package, it is an ES module.
const MANIFEST: &str = r#"{ "private": true, "type": "module" }"#;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_program_is_compiled() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../client-wasm/types");
        let files = sources(&dir).expect("the sources exist");
        let text = |name: &str| String::from_utf8(files[name].clone()).expect("the file is UTF-8");
        let settings: serde_json::Value =
            serde_json::from_str(&text("tsconfig.json")).expect("the settings are JSON");
        assert_eq!(
            settings["files"],
            serde_json::json!(["surface.ts", "rooms.ts", "refused.ts", "readme.ts"])
        );
        assert!(text("surface.ts").contains("from \"rollcall-client\""));
        assert!(text("refused.ts").matches("@ts-expect-error").count() > 40);
        for rule in ["strict", "exactOptionalPropertyTypes", "noUncheckedIndexedAccess"] {
            assert_eq!(settings["compilerOptions"][rule], true, "{rule}");
        }
        assert_eq!(settings["compilerOptions"]["skipLibCheck"], false);
    }

    #[test]
    fn example_extracts_the_first_code_block() {
        let code = example("# a\n```js\nimport x;\n```\n```js\ny\n```\n").expect("a code block");
        assert!(code.contains("import x;\n") && !code.contains('y'), "{code}");
        assert!(example("# a\n").is_err());
    }
}
