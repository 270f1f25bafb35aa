//! Builds the TLS configuration from `sslmode`, the CA certificates and the client certificate.

use std::{path::Path, sync::Arc};

use rollcall_config_files::pem;
use tokio_rustls::rustls::{
    ClientConfig, RootCertStore,
    crypto::ring,
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::{
    options::Options,
    verifier::{Verifier, public_key},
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
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions");
    let mut roots = RootCertStore::empty();
    if mode == Mode::Disable {
        return Ok(builder.with_root_certificates(roots).with_no_client_auth());
    }
    // `postgress://` is not libpq's scheme, and does not use libpq's default files.
    let file = |keyword, default| {
        let applies = !settings.address.tls || options.get(keyword).is_some();
        options.file(keyword, default).filter(|_| applies)
    };
    let ca = settings.ca.clone().or_else(|| file("sslrootcert", ".postgresql/root.crt"));
    let verifier = match ca {
        Some(ca) if ca != Path::new(SYSTEM) => {
            Some(Verifier::new(load(&ca, pem::certificates)?, mode == Mode::VerifyFull))
        }
        _ if mode == Mode::VerifyFull => None,
        None if mode <= Mode::Require => Some(Verifier::encryption_only()),
        _ => {
            let help = "name a CA file with sslrootcert, or use verify-full with the system's CAs";
            return Err(options.invalid("sslmode", help));
        }
    };
    let builder = if let Some(verifier) = verifier {
        builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
    } else {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        builder.with_root_certificates(roots)
    };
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
