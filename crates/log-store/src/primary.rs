//! A connection to the primary server of an application's PostgreSQL database. It is used by the
//! outbox, which relays writes from that database to Rollcall.
//!
//! It connects as the log store does, but keeps no session state, so that it works through a pooler
//! in transaction mode. It does not retry.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use tokio::{task::JoinSet, time::timeout};
use tokio_postgres::{Client, SimpleQueryMessage, SimpleQueryRow};

use crate::{
    address::{Address, StoreKind},
    error::{OpenError, reason},
    libpq::Dialer,
    secret::Secret,
    settings::Settings,
};

/// Runs statements on whichever host accepts writes. It connects on first use and after an error.
/// A clone has its own connection.
#[derive(Debug)]
pub struct Primary {
    dialer: Arc<Dialer>,
    host: usize,
    /// The client and its I/O task, which is aborted on drop.
    open: Option<(Client, JoinSet<()>)>,
}

/// A row of a result, whose columns are text.
pub type Row = SimpleQueryRow;

impl Primary {
    /// Reads the certificates that the address names, and does not connect.
    ///
    /// # Errors
    /// The address is not PostgreSQL's, or its parameters are unusable.
    pub fn new(address: &Address) -> Result<Self, String> {
        Self::with_password(address, None)
    }

    /// Like [`Self::new`], with a password that takes precedence over the address's.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn with_password(address: &Address, password: Option<Secret>) -> Result<Self, String> {
        let StoreKind::Postgres { database } = &address.kind else {
            return Err("the scheme must be postgresql://".to_owned());
        };

        let user = password.map(|password| (String::new(), password));
        match Dialer::new(&Settings { user, ..Settings::new(address.clone()) }, database) {
            Ok(dialer) => Ok(Self { dialer: Arc::new(dialer), host: 0, open: None }),
            Err(OpenError::Certificates { why }) => Err(why),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Sends statements as one message, which PostgreSQL runs as one transaction. Returns the rows
    /// of the last statement that has a result.
    ///
    /// # Errors
    /// The error's text names the host and the cause. The transaction may have committed despite
    /// the error.
    pub async fn query(&mut self, sql: &str, limit: Duration) -> Result<Vec<Row>, String> {
        let (client, driver) = match self.open.take() {
            Some(open) => open,
            None => self.connect().await?,
        };

        let messages = match timeout(limit, client.simple_query(sql)).await {
            Ok(Ok(messages)) => messages,
            Ok(Err(error)) => return Err(self.describe(&reason(&error))),
            Err(_) => return Err(self.describe("request timed out")),
        };
        self.open = Some((client, driver));

        let mut rows = Vec::new();
        for message in messages {
            match message {
                SimpleQueryMessage::RowDescription(_) => rows.clear(),
                SimpleQueryMessage::Row(row) => rows.push(row),
                _ => {}
            }
        }
        Ok(rows)
    }

    /// The hosts and the database's name, without credentials. The hosts are lowercased and sorted,
    /// so URLs that differ only in their order or case give the same text.
    #[must_use]
    pub fn address(&self) -> String {
        let hosts = (0..self.dialer.host_count()).map(|host| self.dialer.describe(host));
        let hosts: BTreeSet<_> = hosts.map(|host| host.to_ascii_lowercase()).collect();
        format!("{}/{}", Vec::from_iter(hosts).join(","), self.dialer.database())
    }

    /// Tries each host once. The error lists every host's failure, because the last one may come
    /// from a standby, and would hide why the primary failed.
    async fn connect(&mut self) -> Result<(Client, JoinSet<()>), String> {
        let mut errors = Vec::new();
        for _ in 0..self.dialer.host_count() {
            match self.log_in().await {
                Ok(open) => return Ok(open),
                Err(error) => errors.push(self.describe(&reason(&error))),
            }
            self.host = (self.host + 1) % self.dialer.host_count();
        }
        Err(errors.join("; "))
    }

    async fn log_in(&self) -> io::Result<(Client, JoinSet<()>)> {
        let attempts = self.dialer.race(self.host, |address| self.dialer.log_in(address));
        let limit = LOGIN_TIMEOUT.max(self.dialer.timeout);
        let (client, connection) = timeout(limit, attempts).await??;

        let mut driver = JoinSet::new();
        // The task that drives the connection ignores its error, because a broken connection also
        // makes the queries on `client` fail.
        driver.spawn(async move { drop(connection.await) });
        Ok((client, driver))
    }

    fn describe(&self, cause: &str) -> String {
        format!("{}: {cause}", self.dialer.describe(self.host))
    }
}

impl Clone for Primary {
    fn clone(&self) -> Self {
        Self { dialer: Arc::clone(&self.dialer), host: self.host, open: None }
    }
}

/// How long one host may take to accept a login, unless `connect_timeout` allows more.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
