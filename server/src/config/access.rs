//! Access settings that can be reloaded at run time: authentication, the TLS certificate, allowed
//! origins, room rules and admission control.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rollcall_io::watched::{FileStamp, file_stamp};
use rollcall_replica::archive::ConfiguredRules;
use tokio_rustls::rustls::ServerConfig;

use crate::auth::Auth;
use crate::config::{Config, archive, origin_warning, pusher, retention, rooms};
use crate::error::StartError;
use crate::net::tls::{self, TlsError};
use crate::pusher::apps::Apps;

/// The access settings from one load of the configuration.
#[derive(Clone)]
pub(crate) struct Access {
    /// `None` if authentication is off, which grants every client all permissions except the
    /// operator's.
    pub(crate) auth: Option<Auth>,
    /// The TLS configuration for clients, or `None` if TLS is off.
    pub(crate) tls: Option<Arc<ServerConfig>>,
    /// Set if the certificate has expired or is not valid yet.
    pub(crate) validity_error: Option<TlsError>,
    /// The certificate's expiry, in Unix seconds.
    pub(crate) tls_expires_at: Option<u64>,
    /// Browser origins that may connect, in addition to the cluster's own.
    pub(crate) allow_origins: Vec<String>,
    pub(crate) pusher: Apps,
    /// The room rules from this server's configuration. They are replicated to the cluster while
    /// this server is the leader.
    pub(crate) rooms: ConfiguredRules,
    /// The configuration values that are needed to reload the authentication and TLS files.
    source: Source,
    /// The files that are reloaded automatically, each with its version at the last load.
    files: Vec<(PathBuf, Option<FileStamp>)>,
}

/// The configuration values from which the access settings are loaded.
#[derive(Clone)]
struct Source {
    requires_token: bool,
    auth: Option<PathBuf>,
    tls: Option<(PathBuf, PathBuf)>,
    allow_origins: Vec<String>,
    admission_control: bool,
}

impl Access {
    /// Reads the authentication and TLS files that `config` names.
    ///
    /// # Errors
    /// Returns all errors found, not only the first.
    pub(crate) fn load(config: &Config) -> Result<Self, Vec<StartError>> {
        let tls = config.tls_cert.clone().zip(config.tls_key.clone());
        let (auth, allow_origins) = (config.auth.clone(), config.allow_origins.clone());
        let requires_token = config.requires_token();
        let admission_control = config.tuning.admission_control;
        let source = Source { requires_token, auth, tls, allow_origins, admission_control };
        let access = Self::read(source, None, Apps::default(), ConfiguredRules::default());
        let rooms = rooms::load(&config.tuning).and_then(|rules| {
            let checked = archive::check_rules(config, &rules);
            checked.map(|()| rules).map_err(|error| vec![StartError::Config(error)])
        });
        match (access, pusher::load(config), rooms) {
            (Ok(access), Ok(pusher), Ok(rooms)) => Ok(Self { pusher, rooms, ..access }),
            (access, pusher, rooms) => Err([access.err(), pusher.err(), rooms.err()]
                .into_iter()
                .flatten()
                .flatten()
                .collect()),
        }
    }

    /// Whether admission control is on. During an overload, writes then wait in a queue before they
    /// are appended to the replicated log (design decision 0063).
    pub(crate) const fn controls_admission(&self) -> bool {
        self.source.admission_control
    }

    /// Valid settings that are probably unintended.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let of_auth = self.auth.iter().flat_map(|auth| auth.warnings.clone());
        let of_origins =
            self.allow_origins.iter().filter_map(|it| origin_warning("allow_origins", it));
        of_auth
            .chain(of_origins)
            .chain(pusher::warnings(&self.pusher))
            .chain(rooms::warnings(&self.rooms))
            .chain(rooms::reaction_warnings(&self.rooms))
            .chain(rooms::size_warnings(&self.rooms))
            .chain(retention::warnings(&self.rooms))
            .collect()
    }

    /// The file with the `[auth]` table.
    pub(crate) fn auth_file(&self) -> Option<&Path> {
        self.source.auth.as_deref()
    }

    /// A copy of these settings whose static tokens (those listed in the table `[auth.tokens]`)
    /// come from `other`. Returns `None` if the tokens are unchanged, or if authentication is off.
    pub(crate) fn with_tokens_of(&self, other: &Auth) -> Option<Self> {
        let before = self.auth.as_ref()?;
        let auth = before.clone().with_tokens_of(other);
        (!auth.has_same_tokens(before)).then(|| Self { auth: Some(auth), ..self.clone() })
    }

    /// Reads the authentication and TLS files. If `previous` authentication settings are given,
    /// their `[auth]` table is kept, and only the key files that it names are read again.
    fn read(
        source: Source,
        previous: Option<&Auth>,
        pusher: Apps,
        rooms: ConfiguredRules,
    ) -> Result<Self, Vec<StartError>> {
        // Record each file's stamp, by which changes are detected, before reading the file. A
        // change during the read then triggers another reload.
        let certificate = source.tls.iter().flat_map(|(cert, key)| [cert, key]);
        let mut files: Vec<_> = certificate.map(|file| (file.clone(), file_stamp(file))).collect();
        let read_auth =
            |file| previous.map_or_else(|| Auth::load(file), |auth| auth.reload_keys(file));
        let auth = source.auth.as_deref().map(read_auth).transpose();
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
        // A server with Pusher apps and no `[auth]` table still requires a token from Rollcall
        // clients. Give it empty authentication settings, which accept no token.
        let auth = auth.or_else(|| source.requires_token.then(Auth::default));
        files.extend(auth.iter().flat_map(|auth| auth.files.clone()));
        let tls_expires_at = tls.as_ref().and_then(|it| it.expires_at);
        let (tls, validity_error) = tls.map(|it| (it.config, it.validity_error)).unzip();
        let (validity_error, allow_origins) =
            (validity_error.flatten(), source.allow_origins.clone());
        Ok(Self {
            auth,
            tls,
            validity_error,
            tls_expires_at,
            allow_origins,
            pusher,
            rooms,
            source,
            files,
        })
    }

    /// Reloads the settings if a key or certificate file has changed. Returns `None` otherwise.
    pub(crate) fn reload_if_changed(&self) -> Option<Result<Self, Vec<StartError>>> {
        let changed = self.files.iter().any(|(file, before)| file_stamp(file) != *before);
        changed.then(|| {
            Self::read(
                self.source.clone(),
                self.auth.as_ref(),
                self.pusher.clone(),
                self.rooms.clone(),
            )
        })
    }

    /// Whether these settings can replace `before`. Authentication and TLS cannot be turned on or
    /// off at run time.
    pub(crate) fn can_replace(&self, before: &Self) -> bool {
        self.auth.is_some() == before.auth.is_some() && self.tls.is_some() == before.tls.is_some()
    }
}
