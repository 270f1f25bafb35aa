//! `cargo xtask example`: builds and runs the example applications that have npm dependencies.
//!
//! It works on copies in `target`, so that dependencies and secrets stay out of the source tree.

use std::fs;
use std::process::ExitCode;

use clap::ValueEnum;

use crate::process::{Result, Task, on_path};
use crate::workspace::Workspace;
use crate::{dev, javascript, npm, python, tools, web};

/// An application in `examples`, with a `package.json` and a `run.py`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Example {
    /// A team chat with logins and private rooms
    TeamApp,
    /// A collaborative text editor
    Editor,
    /// Generated answers, streamed by a Python back end
    Answers,
    /// A Next.js chat on the Vercel AI SDK, with a login and resumable answers
    AiChat,
    /// A Next.js auction on the PostgreSQL database at `DATABASE_URL`
    Auction,
    /// A dispatch board on Django, htmx and the PostgreSQL database at `DATABASE_URL`
    Dispatch,
}

impl Example {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::TeamApp => "team-app",
            Self::Editor => "editor",
            Self::Answers => "answers",
            Self::AiChat => "ai-chat",
            Self::Auction => "auction",
            Self::Dispatch => "dispatch",
        }
    }

    pub(crate) fn run(self, workspace: &Workspace, args: Vec<String>) -> Result<ExitCode> {
        if let Some(missing) = ["npm", "python3"].into_iter().find(|program| !on_path(program)) {
            return Err(format!(
                "`{missing}` is not on the PATH; install Node.js 22 and Python 3.10, or newer"
            )
            .into());
        }
        web::run(workspace)?;
        npm::run(workspace)?;
        self.build(workspace)?;
        dev::build(workspace)?;
        let task = Task::new(self.python(workspace)?)
            .arg(format!("target/{}/run.py", self.name()))
            .args(args)
            .env("PYTHONPATH", PYTHON_PATH)
            .env("ROLLCALL_BIN", workspace.binary("debug").display().to_string());
        dev::exec(&task, workspace)
    }

    /// Returns an interpreter that has the application's requirements.
    pub(crate) fn python(self, workspace: &Workspace) -> Result<String> {
        let name = self.virtualenv();
        let file = workspace.root.join(format!("examples/{name}/requirements.txt"));
        tools::virtualenv(workspace, name, &fs::read_to_string(file)?.lines().collect::<Vec<_>>())
    }

    fn virtualenv(self) -> &'static str {
        if self == Self::TeamApp { self.name() } else { "common" }
    }

    /// Installs the application's dependencies, including both clients, and bundles its pages.
    /// Needs the npm package.
    pub(crate) fn build(self, workspace: &Workspace) -> Result {
        Task::new(self.python(workspace)?)
            .args("-m pip install --quiet --no-deps --no-index --force-reinstall".split(' '))
            .arg(
                python::build_wheel(workspace, &workspace.root.join("target/python"))?
                    .display()
                    .to_string(),
            )
            .run(&workspace.root)?;
        let project = workspace.root.join("target").join(self.name());
        // Remove the installed client package and the old sources first. npm would keep an outdated
        // client, because its version number is unchanged.
        for stale in ["src", "node_modules/rollcall-client"].map(|name| project.join(name)) {
            if stale.exists() {
                fs::remove_dir_all(stale)?;
            }
        }
        Task::words(&format!("cp -R examples/common examples/{} target", self.name()))
            .run(&workspace.root)?;
        Task::words(
            "npm install --prefer-offline --no-package-lock --ignore-scripts --no-audit --no-fund",
        )
        .run(&project)?;
        Task::words("npm run build").env("NEXT_TELEMETRY_DISABLED", "1").run(&project)
    }
}

pub(crate) fn build_all(workspace: &Workspace) -> Result {
    bundled().try_for_each(|example| example.build(workspace))
}

/// The examples that bundle the npm package. That is all but the dispatch board, which loads the
/// client from the server.
fn bundled() -> impl Iterator<Item = Example> {
    Example::value_variants().iter().copied().filter(|example| *example != Example::Dispatch)
}

/// Type-checks the `ai-chat` example against the built npm package of the client. The example's
/// other dependencies are installed with the pinned JavaScript tools, in a parent directory.
pub(crate) fn check_ai_chat(workspace: &Workspace) -> Result {
    let project = workspace.root.join(AI_PROJECT);
    let files = [
        ("package.json", r#"{ "private": true, "type": "module" }"#),
        ("next-env.d.ts", r#"import "next"; import "next/image-types/global";"#),
    ];
    web::sync_dir(&project, &files.map(|(name, text)| (name.to_owned(), text.into())).into())?;
    Task::words("cp -R examples/ai-chat/src examples/ai-chat/tsconfig.json")
        .arg(AI_PROJECT)
        .run(&workspace.root)?;
    npm::install(workspace, &project)?;

    Task::new(javascript::NODE.program(workspace)?)
        .arg(javascript::package(workspace, "typescript/bin/tsc").display().to_string())
        .args(["--pretty", "false", "--incremental", "false", "--types", "node"])
        .run(&project)
}

/// The directory that [`check_ai_chat`] fills, relative to the repository.
pub(crate) const AI_PROJECT: &str = "target/tools/javascript/ai-chat";

/// The directories that [`build_all`] fills, relative to the repository.
pub(crate) fn outputs() -> impl Iterator<Item = String> {
    bundled().flat_map(|example| {
        [
            format!("target/{}/node_modules/rollcall-client", example.name()),
            format!("target/tools/{}", example.virtualenv()),
        ]
    })
}

/// The directory, relative to the repository, from which the examples import shared modules.
pub(crate) const PYTHON_PATH: &str = "examples/common";
