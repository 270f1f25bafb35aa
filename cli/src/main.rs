//! The `rollcall` binary: defines the subcommands and dispatches to them.
//!
//! [`commands`] has one module per subcommand. [`settings`] resolves flags, environment variables
//! and the configuration file. [`output`] owns standard output, logs and exit statuses.

#[cfg(target_os = "linux")]
mod allocator;
mod commands;
mod help;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod name_service;
mod output;
mod settings;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::{ArgMatches, Parser, Subcommand};
use rollcall_server::config::Config;
use rollcall_server::{Server, StartError};
use rollcall_shared::id::NodeId;
use tokio::runtime::Runtime;

use commands::{
    archive, backup, bench, check_config, completions, connect, dev, drain, end_session, gateway,
    init, join, lookup, member, publish, readmit, refusals, rescue, restore, resume, revoke, send,
    sequence, serve, state, status, token, top, watch, webhook, who,
};
use output::failure::Failure;
use output::{logging, panics};
use settings::flags::{self, GlobalArgs};
use settings::{DEFAULT_FILE, Invocation};

fn main() -> ExitCode {
    #[cfg(target_os = "linux")]
    allocator::avoid_huge_pages();
    #[cfg(target_os = "linux")]
    rollcall_server::memory::Allocator::declare(allocator::live_bytes, allocator::release);
    #[cfg(all(target_os = "linux", feature = "aws-lc"))]
    rollcall_server::declare_tls_provider(rustls::crypto::aws_lc_rs::default_provider());
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if cfg!(target_feature = "crt-static") {
        name_service::use_built_in_sources();
    }
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let status =
        run(&arguments).map_or_else(|failure| output::failure(&failure), |()| ExitCode::SUCCESS);
    output::flush();
    status
}

/// Rollcall is a WebSocket server for presence and pub/sub messaging. It delivers joins, leaves and
/// messages to all clients in the same order.
#[derive(Parser, Clone, Debug)]
#[command(
    name = "rollcall",
    version = VERSION,
    about = "A replicated WebSocket server for presence and pub/sub messaging",
    arg_required_else_help = true,
    after_help = HELP
)]
struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Clone, Debug)]
enum Command {
    Serve(serve::Serve),
    Gateway(gateway::Gateway),
    Init(init::Init),
    CheckConfig(check_config::CheckConfig),
    Dev(dev::Dev),
    Connect(connect::Connect),
    Lookup(lookup::Lookup),
    Sequence(sequence::Sequence),
    Watch(watch::Watch),
    Join(join::Join),
    Send(send::Send),
    Publish(publish::Publish),
    State(state::State),
    Status(status::Status),
    Top(top::Top),
    Who(who::Who),
    Refusals(refusals::Refusals),
    Bench(bench::Bench),
    Drain(drain::Drain),
    FinishUpgrade(commands::finish_upgrade::FinishUpgrade),
    Member(member::Member),
    EndSession(end_session::EndSession),
    Token(token::Token),
    Revoke(revoke::Revoke),
    Block(revoke::Block),
    Unblock(revoke::Unblock),
    Webhook(webhook::Webhook),
    Outbox(commands::outbox::Outbox),
    Archive(archive::Archive),
    Backup(backup::Backup),
    Import(commands::import::Import),
    Restore(restore::Restore),
    Export(commands::export::Export),
    Erase(commands::erase::Erase),
    Resume(resume::Resume),
    Readmit(readmit::Readmit),
    Rescue(rescue::Rescue),
    Completions(completions::Completions),
}

impl Command {
    /// Whether the command runs servers, as opposed to acting as a client.
    const fn runs_servers(&self) -> bool {
        matches!(self, Self::Serve(_) | Self::Gateway(_) | Self::Dev(_))
    }

    /// The id of the server that `serve` runs in this process.
    const fn server(&self) -> Option<NodeId> {
        match self {
            Self::Serve(serve) => Some(serve.id),
            _ => None,
        }
    }

    /// Validates the settings in combination, after each has been parsed. `file` is the
    /// configuration file, if there is one.
    fn config_errors(&self, file: Option<&str>) -> Vec<StartError> {
        match self {
            Self::Serve(serve) => Server::faults(&serve.config()),
            Self::Gateway(gateway) => Server::faults(&gateway.config()),
            Self::Dev(dev) => Server::faults(&dev.config()),
            Self::CheckConfig(check) => check.errors(file),
            _ => Vec::new(),
        }
    }
}

impl Cli {
    /// The log filter from the settings, or the command's default.
    fn log_filter(&self) -> &str {
        let default = if self.command.runs_servers() { "info" } else { "warn" };
        self.global.log.as_deref().unwrap_or(default)
    }
}

/// Resolves a command line's settings. On failure, reports the errors, joined by `separator`.
fn resolve(arguments: &[OsString], separator: &str) -> Result<Invocation, Failure> {
    let invocation = settings::parse(arguments, &settings::variables::read())?;
    // If the configuration file is not valid TOML, skip the server's own validation. It would
    // repeat the syntax error for each table that it reads from the file, and would report the
    // settings on the invalid lines as missing.
    if invocation.has_syntax_error() {
        return Err(Failure::Usage(invocation.errors.join(separator)));
    }

    let mut found = invocation.cli.command.config_errors(invocation.file.as_deref());
    // The settings parser skips a gateway's invalid broker URL, so validation then finds no broker.
    // Drop that second error, and report only that the URL is invalid.
    let is_about_url =
        |it: &String| it.contains("ROLLCALL_BROKER:") || it.contains("gateway.broker ");
    let has_key = |it: &StartError, key| matches!(it, StartError::Config(it) if it.key == key);
    if invocation.errors.iter().any(is_about_url)
        || found.iter().any(|it| has_key(it, "ROLLCALL_BROKER"))
    {
        found.retain(|it| !has_key(it, "broker"));
    }
    let found = found.into_iter().map(|error| {
        match &error {
            // Errors in the webhook, Pusher app and room tables already name their line in the
            // file.
            StartError::Config(invalid)
                if !matches!(invalid.key, "webhooks" | "pusher_apps" | "rooms") =>
            {
                format!("{}{error}", invocation.origin(invalid.key))
            }
            _ => error.to_string(),
        }
    });
    let found = found.map(|error| rollcall_io::environment::explain(&error));
    let found = found.chain(flags::ca_error(&invocation.matches));
    let errors: Vec<String> = invocation.errors.iter().cloned().chain(found).collect();
    if errors.is_empty() { Ok(invocation) } else { Err(Failure::Usage(errors.join(separator))) }
}

/// Reads a running server's settings again. `started` holds the settings with which the server
/// started, and `first_file` names the configuration file that it read then.
fn reload_settings(
    arguments: &[OsString],
    started: &ArgMatches,
    first_file: Option<&str>,
) -> Result<serve::Reloaded, Failure> {
    let Invocation { cli, matches, file, .. } = resolve(arguments, "; ")?;
    // Refuse the reload if the default configuration file has appeared or disappeared. Without that
    // file, the server would fall back to the default limits, and delete the history beyond them.
    if file.as_deref() != first_file {
        return Err(Failure::Usage(format!(
            "{DEFAULT_FILE} was added or removed since the start; undo that, or restart"
        )));
    }

    let config = match &cli.command {
        Command::Serve(serve) => serve.config(),
        Command::Gateway(gateway) => gateway.config(),
        _ => unreachable!("the same command line ran a server"),
    };
    let needing_restart = settings::reload::needing_restart(started, &matches);
    Ok(serve::Reloaded { config, log_filter: cli.log_filter().to_owned(), needing_restart })
}

/// Runs the command that the arguments specify.
fn run(arguments: &[OsString]) -> Result<(), Failure> {
    let resolved = resolve(arguments, "\nerror: ").map_err(settings::variables::explain);
    let runs_servers = match &resolved {
        Ok(invocation) => invocation.cli.command.runs_servers(),
        // The settings are invalid, so guess the command from the arguments. A server must print
        // even this error through the queues that separate threads write out. A blocked standard
        // error could otherwise keep it from exiting, and its supervisor would not notice the
        // failure.
        Err(_) => {
            arguments.iter().any(|word| word == "serve" || word == "gateway" || word == "dev")
        }
    };
    if runs_servers {
        output::start_queues()
            .map_err(|error| Failure::Refused(format!("cannot start a thread: {error}")))?;
    } else {
        commands::signals::exit_by_default()?;
    }
    let Invocation { cli, matches, mut warnings, file, is_default_file, origins, .. } = resolved?;
    warnings.extend(settings::variables::warnings(""));
    logging::start(cli.log_filter(), cli.global.log_format, cli.command.server());
    if is_default_file && runs_servers {
        tracing::info!("using the configuration file {DEFAULT_FILE}");
    } else if is_default_file {
        output::stderr_line(format_args!("using the configuration file {DEFAULT_FILE}"));
    }
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    panics::install_hook();
    // Servers and the load generator need one file descriptor per connection.
    rollcall_server::raise_file_limit();
    let result = dispatch(cli.command, arguments, &matches, file.as_deref(), &origins);
    match (result, matches.try_get_many::<String>("servers")) {
        (Err(failure), Ok(Some(servers))) => {
            Err(current_thread()?.block_on(commands::diagnose(failure, servers)))
        }
        (result, _) => result,
    }
}

fn dispatch(
    command: Command,
    arguments: &[OsString],
    matches: &ArgMatches,
    file: Option<&str>,
    origins: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    match command {
        Command::Serve(serve) => {
            let config = serve.config();
            run_server(serve.server, config, arguments, matches, file)
        }
        Command::Gateway(gateway) => {
            let config = gateway.config();
            let ended = run_server(gateway.server, config, arguments, matches, file);
            ended.map_err(|failure| resume::restart_if_resumed(failure, arguments))
        }
        Command::Init(init) => init.run(),
        Command::CheckConfig(check) => check.run(file),
        Command::Dev(dev) => {
            let passed = dev::passed_flags(matches, origins.contains_key("unordered_transient"));
            current_thread()?.block_on(dev.run(passed))
        }
        Command::Connect(connect) => current_thread()?.block_on(connect.run()),
        Command::Lookup(lookup) => current_thread()?.block_on(lookup.run()),
        Command::Sequence(sequence) => current_thread()?.block_on(sequence.run()),
        Command::Watch(watch) => current_thread()?.block_on(watch.run()),
        Command::Join(join) => current_thread()?.block_on(join.run()),
        Command::Send(send) => current_thread()?.block_on(send.run()),
        Command::Publish(publish) => current_thread()?.block_on(publish.run()),
        Command::State(state) => current_thread()?.block_on(state.run()),
        Command::Top(top) => current_thread()?.block_on(top.run()),
        Command::Status(status) => current_thread()?.block_on(status.run()),
        Command::Who(who) => current_thread()?.block_on(who.run()),
        Command::Refusals(refusals) => current_thread()?.block_on(refusals.run()),
        Command::Bench(bench) => half_of_the_cores()?.block_on(bench.run()),
        Command::Drain(drain) => current_thread()?.block_on(drain.run()),
        Command::FinishUpgrade(finish) => current_thread()?.block_on(finish.run()),
        Command::Member(member) => current_thread()?.block_on(member.run()),
        Command::EndSession(end) => current_thread()?.block_on(end.run()),
        Command::Token(token) => current_thread()?.block_on(token.run(matches, origins)),
        Command::Revoke(revoke) => current_thread()?.block_on(revoke.run()),
        Command::Block(block) => current_thread()?.block_on(block.run()),
        Command::Unblock(unblock) => current_thread()?.block_on(unblock.run()),
        Command::Import(import) => current_thread()?.block_on(import.run()),
        Command::Webhook(webhook) => current_thread()?.block_on(webhook.run()),
        Command::Outbox(outbox) => current_thread()?.block_on(outbox.run()),
        Command::Archive(archive) => current_thread()?.block_on(archive.run()),
        Command::Backup(backup) => current_thread()?.block_on(backup.run()),
        Command::Export(export) => export.run(),
        Command::Erase(erase) => current_thread()?.block_on(erase.run()),
        Command::Restore(restore) => restore.run(),
        Command::Resume(resume) => current_thread()?.block_on(resume.run()),
        Command::Readmit(readmit) => readmit.run(),
        Command::Rescue(rescue) => current_thread()?.block_on(rescue.run()),
        Command::Completions(completions) => completions.run(),
    }
}

fn run_server(
    server: serve::ServerArgs,
    config: Config,
    arguments: &[OsString],
    matches: &ArgMatches,
    file: Option<&str>,
) -> Result<(), Failure> {
    let runtime = current_thread()?;
    let arguments = arguments.to_vec();
    let started = matches.clone();
    let path = file.map(std::path::PathBuf::from);
    let file = file.map(str::to_owned);
    let reload = move || reload_settings(&arguments, &started, file.as_deref());
    let ended = runtime.block_on(server.run(config, path, reload));
    // Do not wait for a file read or a DNS lookup that hangs.
    runtime.shutdown_background();
    ended
}

/// Builds a single-threaded runtime. It is enough for I/O-bound commands. Servers use it too,
/// because they start their own threads.
fn current_thread() -> Result<Runtime, Failure> {
    build(&mut tokio::runtime::Builder::new_current_thread())
}

/// A runtime for the load generator that leaves half of the cores to servers on the same machine.
fn half_of_the_cores() -> Result<Runtime, Failure> {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    build(tokio::runtime::Builder::new_multi_thread().worker_threads(cores.div_ceil(2)))
}

fn build(builder: &mut tokio::runtime::Builder) -> Result<Runtime, Failure> {
    builder
        .enable_all()
        .build()
        .map_err(|error| Failure::Refused(format!("cannot start the async runtime: {error}")))
}

/// The version, followed by the git commit if it is known.
const VERSION: &str = env!("ROLLCALL_VERSION");

const HELP: &str = "\
EXAMPLES
  Start a development cluster with a web console:
    rollcall dev

  In other terminals, join a room, send to it, and follow it without joining:
    rollcall join general ann
    rollcall send general/bob hello
    rollcall watch --prefix general/ --messages

  Register a user's address in the directory, and look up users:
    rollcall connect ann 203.0.113.7 4711
    rollcall lookup ann bob

SETTINGS
  Most flags also have an environment variable (--data-dir is ROLLCALL_DATA_DIR) and a key in the
  --config file; the configuration reference lists them. Others, such as the filters of export
  and erase, are only flags. Precedence: flag, environment variable, file, default.

EXIT STATUS
  0 success; 1 the request or the server failed; 2 invalid command line or configuration; 3 no
  server could be reached.

Run 'rollcall help COMMAND' for details.";
