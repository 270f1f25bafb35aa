//! The settings for connecting to a log store.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use rollcall_config_files::pem;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use crate::{address::Address, error::OpenError, secret::Secret};

/// The location of a log and the credentials for it. The other fields take precedence over the URL.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The log store's URL, which includes the name of the log in it.
    pub address: Address,
    /// The user and the password. An empty one is taken from the URL or, for PostgreSQL, from the environment.
    pub user: Option<(String, Secret)>,
    /// A PEM file with CA certificates to use instead of the system's. Implies TLS.
    pub ca: Option<PathBuf>,
    /// PEM files with a client certificate and its key. Implies TLS.
    pub client_cert: Option<(PathBuf, PathBuf)>,
    /// How long a gateway's lease outlasts its last heartbeat. Default 5 s; etcd uses whole seconds, at least 2.
    pub lease: Duration,
    /// A file that records the lease, so that a gateway restarted after a crash gets its node id back at once.
    pub lease_file: Option<PathBuf>,
}

impl Settings {
    /// Creates default settings for the log store at this URL.
    pub const fn new(address: Address) -> Self {
        let lease = Duration::from_secs(5);
        Self { address, user: None, ca: None, client_cert: None, lease, lease_file: None }
    }

    pub(crate) fn requires_tls(&self) -> bool {
        self.address.tls || self.ca.is_some() || self.client_cert.is_some()
    }

    pub(crate) fn user_name(&self) -> Option<&str> {
        let name = self.user.as_ref().map(|(name, _)| name.as_str());
        name.filter(|name| !name.is_empty()).or_else(|| self.address.parameters.get("user"))
    }

    pub(crate) fn password(&self) -> Option<Secret> {
        let password = self.user.clone().map(|(_, password)| password).filter(Secret::is_set);
        password.or_else(|| Some(self.address.parameters.get("password")?.to_owned().into()))
    }

    /// One endpoint for each etcd member.
    pub(crate) fn endpoints(&self) -> Result<Vec<Endpoint>, OpenError> {
        let tls = self.requires_tls().then(|| self.etcd_tls()).transpose()?;
        let endpoint = |member: &String| {
            let Some(tls) = &tls else { return Endpoint::from_shared(format!("http://{member}")) };
            Endpoint::from_shared(format!("https://{member}"))?.tls_config(tls.clone())
        };
        let endpoints: Result<_, _> = self.address.members.iter().map(endpoint).collect();
        endpoints.map_err(|why| OpenError::Certificates { why: crate::error::reason(&why) })
    }

    pub(crate) fn etcd_tls(&self) -> Result<ClientTlsConfig, OpenError> {
        // tonic takes PEM text, and its errors name neither the file nor the cause.
        let tls = if let Some(ca) = &self.ca {
            load(ca, pem::certificates)?;
            ClientTlsConfig::new().ca_certificate(Certificate::from_pem(load(ca, pem::read)?))
        } else {
            ClientTlsConfig::new().with_native_roots()
        };
        let Some((cert, key)) = &self.client_cert else { return Ok(tls) };
        load(key, pem::private_key)?;
        Ok(tls.identity(Identity::from_pem(load(cert, pem::read)?, load(key, pem::read)?)))
    }
}

/// Reads a certificate or key file, adding its path to any error.
pub(crate) fn load<T>(file: &Path, read: fn(&Path) -> io::Result<T>) -> Result<T, OpenError> {
    read(file).map_err(|why| OpenError::Certificates { why: format!("{}: {why}", file.display()) })
}
