//! Builds the TLS configuration from `sslmode`, the CA certificates and the client certificate.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use rollcall_config_files::{crypto, pem};
use tokio_rustls::rustls::{
    ClientConfig, RootCertStore,
    crypto::ring,
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::{
    crl::Crl,
    options::Options,
    verifier::{Trust, Verifier, public_key},
    x509::Certificate,
};
use crate::{
    error::OpenError,
    settings::{Settings, load},
};

/// The values of `sslmode`, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl Mode {
    pub(super) fn new(settings: &Settings, options: &Options) -> Result<Self, OpenError> {
        let invalid = |help| Err(options.invalid("sslmode", help));
        let mode = match options.get("sslmode") {
            None if options.get("sslrootcert") == Some(SYSTEM) => Self::VerifyFull,
            Some("disable") => Self::Disable,
            Some("allow") => Self::Allow,
            None | Some("prefer") => Self::Prefer,
            Some("require") => Self::Require,
            Some("verify-ca") => Self::VerifyCa,
            Some("verify-full") => Self::VerifyFull,
            _ => return invalid("use disable, allow, prefer, require, verify-ca or verify-full"),
        };
        let needs_tls = settings.requires_tls() || options.get("sslnegotiation") == Some("direct");
        if needs_tls && mode < Self::Require {
            return invalid(
                "--store-ca, --store-cert, postgress:// and sslnegotiation=direct require TLS; use verify-full",
            );
        }
        Ok(mode)
    }
}

pub(super) fn config(
    settings: &Settings,
    options: &Options,
    mode: Mode,
) -> Result<ClientConfig, OpenError> {
    let builder = crypto::client_builder();
    if mode == Mode::Disable {
        return Ok(builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth());
    }
    // Rollcall's `postgress://` scheme (PostgreSQL with TLS) is unknown to libpq, so libpq's default certificate
    // files do not apply to it.
    let file = |keyword, default| {
        let applies = !settings.address.tls || options.get(keyword).is_some();
        options.file(keyword, default).filter(|_| applies)
    };
    let ca = settings.ca.clone().or_else(|| file("sslrootcert", ".postgresql/root.crt"));
    let trust = match ca {
        Some(ca) if ca != Path::new(SYSTEM) => Some(Trust {
            certificates: Certificate::parse_all(&load(&ca, pem::certificates)?),
            is_system: false,
            crl_file: file("sslcrl", ".postgresql/root.crl"),
            checks_name: mode == Mode::VerifyFull,
        }),
        _ if mode == Mode::VerifyFull => Some(Trust {
            certificates: Certificate::parse_all(&rustls_native_certs::load_native_certs().certs),
            is_system: true,
            crl_file: options.get("sslcrl").map(PathBuf::from),
            checks_name: true,
        }),
        None if mode <= Mode::Require => None,
        _ => {
            let help = "name a CA file with sslrootcert, or use verify-full with the system's CAs";
            return Err(options.invalid("sslmode", help));
        }
    };
    match trust.as_ref().and_then(|trust| trust.crl_file.as_ref()) {
        Some(file) => drop(load(file, Crl::read)?),
        None if options.get("sslcrl").is_some() => {
            tracing::warn!("sslcrl has no effect without a CA file; use sslmode=verify-full");
        }
        None => {}
    }
    let builder =
        builder.dangerous().with_custom_certificate_verifier(Arc::new(Verifier::new(trust)));
    let client = settings.client_cert.clone().or_else(|| {
        let cert = file("sslcert", ".postgresql/postgresql.crt")?;
        let key = file("sslkey", ".postgresql/postgresql.key").unwrap_or_else(|| cert.clone());
        Some((cert, key))
    });
    let mut config = match client {
        Some((cert, key)) => {
            let identity = SingleCertAndKey::from(identity(&cert, &key)?);
            builder.with_client_cert_resolver(Arc::new(identity))
        }
        None => builder.with_no_client_auth(),
    };
    if options.get("sslnegotiation") == Some("direct") {
        config.alpn_protocols = vec![b"postgresql".to_vec()];
    }
    Ok(config)
}

/// Loads a client certificate and its key. Unlike rustls's loader, this accepts X.509 version 1.
pub(crate) fn identity(cert: &Path, key: &Path) -> Result<CertifiedKey, OpenError> {
    let (chain, private) = (load(cert, pem::certificates)?, load(key, pem::private_key)?);
    let signer = ring::sign::any_supported_type(&private).ok();
    let expected = public_key(&chain[0]).ok();
    let signer = signer.filter(|signer| signer.public_key() == expected).ok_or_else(|| {
        let why = format!("{}: the key does not match {}", key.display(), cert.display());
        OpenError::Certificates { why }
    })?;
    Ok(CertifiedKey::new(chain, signer))
}

/// The value of `sslrootcert` that selects the system's CA certificates.
const SYSTEM: &str = "system";
