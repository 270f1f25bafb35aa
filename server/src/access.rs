//! What is read from files and may change while a server runs: whose tokens count, the certificate, and whose
//! pages may connect.

use std::path::PathBuf;
use std::sync::Arc;

use tokio_rustls::rustls::ServerConfig;

use crate::auth::{Auth, Mark, mark};
use crate::config::{Config, pusher};
use crate::error::StartError;
use crate::net::tls::{self, TlsError};
use crate::protocol::pusher::apps::Apps;

/// All of it, as it was read at one moment.
pub(crate) struct Access {
    /// Who may do what; none where everybody may everything but what is an operator's.
    pub(crate) auth: Option<Auth>,
    /// What clients are shown who speak TLS; none where they do not.
    pub(crate) tls: Option<Arc<ServerConfig>>,
    /// Why clients refuse that today, if its time is over or has not come.
    pub(crate) is_outdated: Option<TlsError>,
    /// When that ends, in Unix seconds.
    pub(crate) tls_ends: Option<u64>,
    /// Whose pages may connect, besides those of this cluster.
    pub(crate) allow_origins: Vec<String>,
    pub(crate) pusher: Apps,
    /// Where it came from.
    source: Source,
    /// The files that are read again by themselves, and how they were.
    files: Vec<(PathBuf, Option<Mark>)>,
}

/// The settings that say where to look.
#[derive(Clone)]
struct Source {
    requires_token: bool,
    auth: Option<PathBuf>,
    tokens: Option<PathBuf>,
    tls: Option<(PathBuf, PathBuf)>,
    allow_origins: Vec<String>,
}

impl Access {
    /// Reads what this configuration names.
    ///
    /// # Errors
    /// All that is wrong with it.
    pub(crate) fn load(config: &Config) -> Result<Self, Vec<StartError>> {
        let tls = config.tls_cert.clone().zip(config.tls_key.clone());
        let (auth, allow_origins) = (config.auth.clone(), config.allow_origins.clone());
        let (requires_token, tokens) = (config.requires_token(), config.tuning.tokens.clone());
        let source = Source { requires_token, auth, tokens, tls, allow_origins };
        match (Self::read(source, Apps::default()), pusher::load(config)) {
            (Ok(access), Ok(pusher)) => Ok(Self { pusher, ..access }),
            (access, pusher) => {
                Err(access.err().into_iter().chain(pusher.err()).flatten().collect())
            }
        }
    }

    /// Valid settings that are probably unintended.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let of_auth = self.auth.iter().flat_map(|auth| auth.warnings.clone());
        of_auth.chain(pusher::warnings(&self.pusher)).collect()
    }

    fn read(source: Source, pusher: Apps) -> Result<Self, Vec<StartError>> {
        // Before the files are read: what changes meanwhile is read once more.
        let certificate = source.tls.iter().flat_map(|(cert, key)| [cert, key]);
        let mut files: Vec<_> = certificate.map(|file| (file.clone(), mark(file))).collect();
        let auth = Auth::from_files(source.auth.as_deref(), source.tokens.as_deref());
        let load = |(cert, key): &(PathBuf, PathBuf)| tls::load(cert, key);
        let tls = source.tls.as_ref().map(load).transpose();
        let (auth, tls) = match (auth, tls) {
            (Ok(auth), Ok(tls)) => (auth, tls),
            (auth, tls) => {
                let of_auth = auth.err().into_iter().flatten().map(StartError::Auth);
                let of_tls = tls.err().into_iter().flatten().map(StartError::Tls);
                return Err(of_auth.chain(of_tls).collect());
            }
        };
        // A server that only serves Pusher apps accepts no token.
        let auth = auth.or_else(|| source.requires_token.then(Auth::default));
        files.extend(auth.iter().flat_map(|auth| auth.files.clone()));
        let tls_ends = tls.as_ref().and_then(|it| it.ends);
        let (tls, is_outdated) = tls.map(|it| (it.config, it.is_outdated)).unzip();
        let (is_outdated, allow_origins) = (is_outdated.flatten(), source.allow_origins.clone());
        Ok(Self { auth, tls, is_outdated, tls_ends, allow_origins, pusher, source, files })
    }

    /// The same from its files as they are now, if keys or certificate are others.
    pub(crate) fn follow(&self) -> Option<Result<Self, Vec<StartError>>> {
        let changed = self.files.iter().any(|(file, before)| mark(file) != *before);
        changed.then(|| Self::read(self.source.clone(), self.pusher.clone()))
    }

    /// Whether it answers the same questions: a server cannot begin or cease to ask for tokens or to speak TLS
    /// while it runs.
    pub(crate) fn can_follow(&self, before: &Self) -> bool {
        self.auth.is_some() == before.auth.is_some() && self.tls.is_some() == before.tls.is_some()
    }
}
