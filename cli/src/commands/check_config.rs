//! `rollcall check-config`: checks whether a server would start with these settings.
//!
//! This module defines no validation rules. The code that reads the settings for `serve` finds the
//! errors before any command runs.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};

use clap::Args;
use rollcall_io::environment;
use rollcall_server::config::{Address, Broker, Config, InvalidConfig};
use rollcall_server::platform::become_owner;
use rollcall_server::{Server, StartError};

use super::gateway::Gateway;
use super::serve::Serve;
use crate::output::failure::Failure;
use crate::{Command, output, settings};

/// Validate a server's configuration
///
/// Reads the same flags, environment variables and configuration file as `rollcall serve`. Checks a
/// gateway instead if the file or a variable sets a log store; the store and broker settings are
/// not accepted as flags. Also checks the files that the settings refer to: certificate, keys,
/// tokens, cluster secret and data directory. Prints `ok`, or reports the errors and exits with
/// status 2. Warnings, each rule's limits and the archive's resolved location go to standard error.
/// It changes nothing and is safe beside a running server: use it before a restart or SIGHUP. When
/// run as root, it reads the files as the owner of the data directory.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CheckConfig {
    /// Validate this configuration file (same as --config)
    #[arg(value_name = "FILE")]
    config_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) serve: Serve,
}

impl CheckConfig {
    /// Returns all errors in the settings. `file` is the configuration file, if there is one.
    pub(crate) fn errors(&self, file: Option<&str>) -> Vec<StartError> {
        let (config, invalid_url) = self.config(file);
        // When run as root, switch to the owner of the data directory. The server runs as that
        // user, and may be unable to read files that root can.
        let owner = config.data_dir.as_deref().filter(|dir| become_owner(dir));
        let mut errors = Server::faults(&config);
        errors.extend(Server::doubts(&config));
        errors.extend(invalid_url.map(StartError::Config));
        // The configuration file was read before root privileges were dropped, so check that it is
        // still readable.
        let on_disk = file.filter(|file| environment::variable(Path::new(file)).is_none());
        if let Some((file, error)) = on_disk.and_then(|file| Some((file, File::open(file).err()?)))
        {
            let reason = format!("must be readable: {file}: {error}");
            errors.push(StartError::Config(InvalidConfig { key: "config", reason }));
        }
        if let Some(dir) = owner.filter(|_| !errors.is_empty()) {
            let dir = dir.display();
            output::stderr_line(format_args!("checked as the owner of {dir}"));
        }
        errors
    }

    /// Returns a gateway's configuration if the configuration file or the environment names a log
    /// store, and otherwise a server's.
    ///
    /// Also returns the error for an invalid `ROLLCALL_STORE`, or a gateway's invalid
    /// `ROLLCALL_BROKER`. They are checked here, because `check-config` has no flags for them.
    fn config(&self, file: Option<&str>) -> (Config, Option<InvalidConfig>) {
        let Some(gateway) = configured_gateway(file, None) else {
            return (self.serve.config(), store_variable_error());
        };
        let url =
            settings::variables::read().remove("ROLLCALL_BROKER").filter(|url| !url.is_empty());
        let error = url.and_then(|url| Broker::check_url(&url.to_string_lossy()).err());
        let error = error.map(|reason| InvalidConfig { key: "ROLLCALL_BROKER", reason });
        (Gateway { server: self.serve.server.clone(), ..gateway }.config(), error)
    }

    /// Prints hints, warnings and `ok`. Called only if validation found no errors.
    pub(crate) fn run(&self, file: Option<&str>) -> Result<(), Failure> {
        if let Some(hint) = Server::hint(&self.serve.config()) {
            output::stderr_line(format_args!("hint: {hint}"));
        }
        let (config, _) = self.config(file);
        // Scripts compare standard output with `ok`.
        if let Some(summary) = Server::archive_summary(&config) {
            output::stderr_line(format_args!("archive: {summary}"));
        }
        for summary in Server::rule_summaries(&config) {
            output::stderr_line(format_args!("{summary}"));
        }
        for warning in Server::warnings(&config) {
            output::stderr_line(format_args!("warning: {warning}"));
        }
        if has_unused_broker(file) {
            output::stderr_line(format_args!(
                "warning: the broker is unused, because only gateways have one; set `store` in [gateway] or \
                 ROLLCALL_STORE, or remove the broker settings"
            ));
        }
        output::line("ok")
    }
}

/// Returns the error for an invalid `ROLLCALL_STORE`. The settings parser skips an invalid value,
/// so without this check a gateway would seem to have no log store, and its settings would be
/// accepted as those of an ordinary server.
fn store_variable_error() -> Option<InvalidConfig> {
    let url = settings::variables::read().remove("ROLLCALL_STORE").filter(|url| !url.is_empty())?;
    let error = url.to_string_lossy().parse::<Address>().err()?;
    Some(InvalidConfig { key: "ROLLCALL_STORE", reason: format!("is invalid: {error}") })
}

/// Whether there are broker settings but no log store.
fn has_unused_broker(file: Option<&str>) -> bool {
    // Gateway settings cannot be parsed without a log store. So to see the broker settings, parse
    // them a second time with a placeholder URL as the store.
    configured_gateway(file, None).is_none()
        && configured_gateway(file, Some("etcd://127.0.0.1:2379"))
            .is_some_and(|gateway| *gateway.broker != Broker::default())
}

/// Returns the gateway settings from the configuration file and the environment, or `None` if no
/// log store is configured. `store` overrides the configured store.
fn configured_gateway(file: Option<&str>, store: Option<&str>) -> Option<Gateway> {
    let store = store.map(|store| format!("--store={store}"));
    let file = file.map(|file| format!("--config={file}"));
    let arguments =
        ["rollcall".to_owned(), "gateway".to_owned()].into_iter().chain(file).chain(store);
    let arguments: Vec<OsString> = arguments.map(OsString::from).collect();
    let found = settings::parse(&arguments, &settings::variables::read()).ok()?;
    let Command::Gateway(gateway) = found.cli.command else { return None };
    gateway.log.store.is_some().then_some(gateway)
}

const EXAMPLES: &str = "\
EXAMPLES
  Restart a server only if its configuration is valid:
    cd /etc/rollcall && rollcall check-config rollcall.toml && systemctl restart rollcall

  Include the flags that the server is started with:
    rollcall check-config rollcall.toml --id 2 --data-dir /var/lib/rollcall";
