//! TLS for clients: the certificate and key that a server shows them.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rollcall_config_files::pem;
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::ServerCertVerifier as _;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore, ServerConfig};

/// Why a certificate or its key cannot be used.
#[derive(Debug)]
pub struct TlsError {
    file: PathBuf,
    fault: String,
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {}. Set tls_cert to the certificate chain and tls_key to its private key, both in PEM format",
            self.file.display(),
            self.fault
        )
    }
}

impl std::error::Error for TlsError {}

/// A certificate and its key, ready to be shown.
pub(crate) struct Identity {
    pub(crate) config: Arc<ServerConfig>,
    /// Why clients refuse it today, if its time is over or has not come. It is shown all the same: without it the
    /// others of the cluster would miss this server, too.
    pub(crate) is_outdated: Option<TlsError>,
    /// When the first of its certificates ends, in Unix seconds, if they can be read.
    pub(crate) ends: Option<u64>,
}

/// Reads both.
///
/// # Errors
/// All that is wrong with them.
pub(crate) fn load(cert: &Path, key: &Path) -> Result<Identity, Vec<TlsError>> {
    let fault = |file: &Path, why: &dyn fmt::Display| TlsError {
        file: file.to_owned(),
        fault: why.to_string(),
    };
    let chain = pem::certificates(cert).map_err(|why| fault(cert, &why));
    let private = pem::private_key(key).map_err(|why| fault(key, &why));
    let (chain, private) = match (chain, private) {
        (Ok(chain), Ok(private)) => (chain, private),
        (chain, private) => return Err(chain.err().into_iter().chain(private.err()).collect()),
    };
    let provider = Arc::new(ring::default_provider());
    let is_outdated = outdated(&chain, &provider, UnixTime::now()).map(|why| fault(cert, &why));
    let ends = end(&chain, &provider);
    let made = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, private));
    let mut config = made.map_err(|why| match why {
        Error::InconsistentKeys(_) => {
            vec![fault(key, &format!("the key does not match {}", cert.display()))]
        }
        why if why.to_string().contains("UnsupportedCertVersion") => {
            vec![fault(
                cert,
                &"X.509 version 1 is not supported; reissue the certificate with a subjectAltName",
            )]
        }
        why => vec![fault(cert, &why)],
    })?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Identity { config: Arc::new(config), is_outdated, ends })
}

/// When the first of these certificates ends: whoever looks at one too late is told.
fn end(chain: &[CertificateDer<'static>], provider: &Arc<CryptoProvider>) -> Option<u64> {
    let too_late = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
    let end = |one| match outdated(std::slice::from_ref(one), provider, too_late)? {
        CertificateError::ExpiredContext { not_after, .. } => Some(not_after.as_secs()),
        _ => None,
    };
    chain.iter().filter_map(end).min()
}

/// What is wrong with one of these certificates at this time. All else is for clients to judge.
fn outdated(
    chain: &[CertificateDer<'static>],
    provider: &Arc<CryptoProvider>,
    now: UnixTime,
) -> Option<CertificateError> {
    let name = ServerName::try_from("localhost").ok()?;
    chain.iter().find_map(|certificate| {
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone()).ok()?;
        let judge =
            WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(provider)).build();
        // The time is looked at first.
        match judge.ok()?.verify_server_cert(certificate, &[], &name, &[], now) {
            Err(Error::InvalidCertificate(
                why @ (CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. }),
            )) => Some(why),
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_has_its_time() {
        let provider = Arc::new(ring::default_provider());
        let judge = |from: i32, to: i32| {
            let key = rcgen::KeyPair::generate().unwrap();
            let mut wanted = rcgen::CertificateParams::new(["rollcall.example".into()]).unwrap();
            wanted.not_before = rcgen::date_time_ymd(from, 1, 1);
            wanted.not_after = rcgen::date_time_ymd(to, 1, 1);
            let chain = [wanted.self_signed(&key).unwrap().der().clone()];
            (outdated(&chain, &provider, UnixTime::now()), end(&chain, &provider))
        };
        assert_eq!(judge(2000, 4000).0, None);
        assert!(judge(2000, 2001).0.unwrap().to_string().contains("expired"));
        assert!(judge(3000, 4000).0.unwrap().to_string().contains("not valid yet"));
        // 1 January 2001, 0:00 UTC.
        assert_eq!(judge(2000, 2001).1, Some(978_307_200));
    }
}
