//! Opens PostgreSQL connections as libpq does: its parameters, variables, password file and
//! `sslmode` values.
//!
//! It sends no SQL of its own and does not retry.

mod chain;
mod crl;
mod options;
mod passfile;
mod tls;
mod verifier;
mod x509;

use std::{fmt, io, net::SocketAddr, time::Duration};

use rollcall_io::dial;
use tokio::{net::lookup_host, time::timeout};
use tokio_postgres::{
    Client, Config, Connection, Error, Socket,
    config::{Host, SslMode},
    error::SqlState,
    tls::MakeTlsConnect,
};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::{error::OpenError, secret::Secret, settings::Settings};
use options::Options;
use tls::Mode;
pub(crate) use tls::identity;

/// Connects to any one of the configured hosts.
pub(crate) struct Dialer {
    /// One connection configuration per PostgreSQL host, so that an unresponsive host does not
    /// delay the next.
    hosts: Vec<Config>,
    options: Options,
    password: Option<Secret>,
    mode: Mode,
    tls: MakeRustlsConnect,
    /// The value of the libpq parameter `connect_timeout`, or zero.
    pub(crate) timeout: Duration,
}

type Stream = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream;

impl Dialer {
    pub(crate) fn new(settings: &Settings, database: &str) -> Result<Self, OpenError> {
        let options = Options::resolve(settings, database, |name| std::env::var(name).ok())?;
        let (hosts, mut mode) = (options.hosts()?, Mode::new(settings, &options)?);
        if settings.requires_tls() && hosts.iter().any(is_unix_socket) {
            return Err(OpenError::Postgres {
                why: "TLS is not available on a Unix socket".to_owned(),
                help: "use a TCP host, or remove --store-ca and --store-cert",
            });
        }
        if hosts.iter().all(is_unix_socket) {
            mode = Mode::Disable;
        }
        let tls = MakeRustlsConnect::new(tls::config(settings, &options, mode)?);
        let password =
            settings.password().or_else(|| Some(options.get("password")?.to_owned().into()));
        let timeout = options.seconds("connect_timeout")?.unwrap_or_default();
        Ok(Self { hosts, options, password, mode, tls, timeout })
    }

    pub(crate) fn host_count(&self) -> usize {
        self.hosts.len()
    }

    /// A host's `HOST:PORT`, for log and error messages.
    pub(crate) fn describe(&self, host: usize) -> String {
        let config = &self.hosts[host];
        format!("{}:{}", host_name(config), config.get_ports()[0])
    }

    /// The database's name, which defaults to the user's.
    pub(crate) fn database(&self) -> &str {
        let config = &self.hosts[0];
        config.get_dbname().or_else(|| config.get_user()).unwrap_or_default()
    }

    /// Calls `open` for each IP address of a host, and returns the first success. `open` can pass
    /// its argument to [`Self::log_in`].
    ///
    /// The attempts overlap, because the kernel of a frozen server still accepts connections, and
    /// the PostgreSQL driver would wait forever for that server's response.
    pub(crate) async fn race<T, E: From<io::Error>, F: Future<Output = Result<T, E>>>(
        &self,
        host: usize,
        open: impl Fn(Config) -> F,
    ) -> Result<T, E> {
        let config = &self.hosts[host];
        if is_unix_socket(config) || !config.get_hostaddrs().is_empty() {
            return open(config.clone()).await;
        }

        let addresses = lookup_host((host_name(config), config.get_ports()[0])).await?.collect();
        let open_at = |address: SocketAddr| {
            let mut config = config.clone();
            config.hostaddr(address.ip());
            open(config)
        };
        dial::first_success(addresses, open_at).await
    }

    /// Logs in to PostgreSQL at one address. As in libpq, the parameter `connect_timeout`, if set,
    /// limits the whole login. Any error other than that timeout wraps the PostgreSQL driver's
    /// error.
    pub(crate) async fn log_in(
        &self,
        address: Config,
    ) -> io::Result<(Client, Connection<Socket, Stream>)> {
        let limit = if self.timeout.is_zero() { Duration::MAX } else { self.timeout };
        let Ok(result) = timeout(limit, self.negotiate(address)).await else {
            let why = format!("login timed out after {} s (connect_timeout)", limit.as_secs());
            return Err(io::Error::new(io::ErrorKind::TimedOut, why));
        };
        result.map_err(io::Error::other)
    }

    async fn negotiate(
        &self,
        mut config: Config,
    ) -> Result<(Client, Connection<Socket, Stream>), Error> {
        let password = self.password.as_ref().map(Secret::current);
        let stored = || passfile::find(&self.options.file("passfile", ".pgpass")?, &config);
        if let Some(password) = password.or_else(stored) {
            config.password(password);
        }
        let (first, second) = match self.mode {
            _ if is_unix_socket(&config) => (SslMode::Disable, None),
            Mode::Disable => (SslMode::Disable, None),
            Mode::Allow => (SslMode::Disable, Some(SslMode::Require)),
            Mode::Prefer => (SslMode::Prefer, Some(SslMode::Disable)),
            Mode::Require | Mode::VerifyCa | Mode::VerifyFull => (SslMode::Require, None),
        };
        match (config.ssl_mode(first).connect(self.tls.clone()).await, second) {
            (Err(error), Some(second)) if depends_on_tls(&error) => {
                let retried = config.ssl_mode(second).connect(self.tls.clone()).await;
                retried.map_err(|later| if depends_on_tls(&later) { error } else { later })
            }
            (result, _) => result,
        }
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries((0..self.hosts.len()).map(|host| self.describe(host))).finish()
    }
}

/// Whether retrying with TLS toggled may help: the handshake failed, or the server's refusal may
/// depend on TLS.
fn depends_on_tls(error: &Error) -> bool {
    match error.as_db_error() {
        Some(error) => {
            *error.code() == SqlState::INVALID_AUTHORIZATION_SPECIFICATION
                || error.message().contains("SSL required")
        }
        // Match on the message, because the PostgreSQL driver exposes the kind of its own errors
        // only as text.
        None => error.to_string().contains("TLS handshake"),
    }
}

fn is_unix_socket(config: &Config) -> bool {
    matches!(config.get_hosts(), [Host::Unix(_)])
}

fn host_name(config: &Config) -> String {
    match &config.get_hosts()[0] {
        Host::Tcp(name) => name.clone(),
        Host::Unix(directory) => directory.display().to_string(),
    }
}
