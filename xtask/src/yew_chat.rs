//! `cargo xtask yew-chat`: builds `examples/yew-chat` into a static site, without wasm-pack.

use std::fs;

use wasm_bindgen_cli_support::Bindgen;

use crate::process::{Result, Task};
use crate::web::{self, Files};
use crate::workspace::Workspace;
use crate::{lint, tools};

/// Build examples/yew-chat to target/yew-chat/site
#[derive(clap::Args, Default)]
pub(crate) struct YewChat {
    /// Optimize for size, and print the size
    #[arg(long)]
    release: bool,
}

impl YewChat {
    pub(crate) fn run(&self, workspace: &Workspace) -> Result {
        tools::wasm_target(workspace)?;
        let (profile, directory) = if self.release { ("wasm", "wasm") } else { ("dev", "debug") };
        lint::with_clippy(cargo("build").args(["--profile", profile])).run(&workspace.root)?;

        let describe = |error| format!("wasm-bindgen: {error:#}");
        let mut output = Bindgen::new()
            .input_path(workspace.root.join(format!("{BUILD}/{TARGET}/{directory}/yew_chat.wasm")))
            .web(true)
            .map_err(describe)?
            .omit_default_module_path(false)
            .remove_name_section(self.release)
            .generate_output()
            .map_err(describe)?;
        let mut files = Files::from([
            ("pkg/yew_chat.js".to_owned(), output.js().into()),
            ("pkg/yew_chat_bg.wasm".to_owned(), output.wasm_mut().emit_wasm()),
        ]);
        for name in ["index.html", "main.js"] {
            let content = fs::read(workspace.root.join("examples/yew-chat").join(name))?;
            files.insert(name.to_owned(), content);
        }
        web::sync_dir(&workspace.root.join(SITE), &files)?;
        eprintln!("wrote the chat to {SITE}");
        if self.release {
            for (name, content) in &files {
                eprintln!(
                    "  {name}: {} bytes, {} gzipped",
                    content.len(),
                    web::gzip_size(content)?
                );
            }
        }
        Ok(())
    }
}

/// Lints the example and the Rust client's code for browsers, which no other crate compiles.
pub(crate) fn lint(workspace: &Workspace) -> Result {
    lint::with_clippy(cargo("check")).run(&workspace.root)
}

/// Yew enables other features in the dependencies, so a shared directory would only share its lock.
fn cargo(command: &str) -> Task {
    Task::words(&format!(
        "cargo {command} --locked --package yew-chat --target {TARGET} --target-dir {BUILD}"
    ))
}

const TARGET: &str = "wasm32-unknown-unknown";
const BUILD: &str = "target/yew-chat/build";
const SITE: &str = "target/yew-chat/site";
