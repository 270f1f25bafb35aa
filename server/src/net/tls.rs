//! Loads the TLS certificate and key for client connections.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rollcall_io::{crypto, pem};
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::ServerCertVerifier as _;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore, ServerConfig};

/// Why a certificate or its key cannot be used.
#[derive(Clone, Debug)]
pub struct TlsError {
    file: PathBuf,
    detail: String,
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {}. Set tls_cert to the certificate chain and tls_key to its private key, both in PEM format",
            self.file.display(),
            self.detail
        )
    }
}

impl std::error::Error for TlsError {}

/// Replaces `ring` as the cryptography of client connections, for certificates that are loaded
/// afterwards. Only the first call has an effect.
///
/// The program must pass the provider in. If this crate enabled a second provider's Cargo feature,
/// rustls would no longer choose a default provider, and `ClientConfig::builder` would panic in
/// programs that embed the server (design decision 0066).
pub fn declare_tls_provider(provider: CryptoProvider) {
    PROVIDER.get_or_init(|| Arc::new(provider));
}

static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();

/// A loaded certificate chain and its key.
pub(crate) struct Identity {
    pub(crate) config: Arc<ServerConfig>,
    /// Set if a certificate has expired or is not valid yet. The server uses it anyway, because
    /// refusing to start would also take it out of the cluster.
    pub(crate) validity_error: Option<TlsError>,
    /// The earliest expiry in the certificate chain, in Unix seconds, if the certificates can be
    /// parsed.
    pub(crate) expires_at: Option<u64>,
}

/// Reads a certificate chain and its private key.
///
/// # Errors
/// Returns the errors of both files.
pub(crate) fn load(cert: &Path, key: &Path) -> Result<Identity, Vec<TlsError>> {
    let invalid = |file: &Path, why: &dyn fmt::Display| TlsError {
        file: file.to_owned(),
        detail: why.to_string(),
    };
    let chain = pem::certificates(cert).map_err(|why| invalid(cert, &why));
    let private = pem::private_key(key).map_err(|why| invalid(key, &why));
    let (chain, private) = match (chain, private) {
        (Ok(chain), Ok(private)) => (chain, private),
        (chain, private) => return Err(chain.err().into_iter().chain(private.err()).collect()),
    };
    let provider = PROVIDER.get().cloned().unwrap_or_else(|| Arc::new(crypto::provider()));
    let validity_error =
        check_validity(&chain, &provider, UnixTime::now()).map(|why| invalid(cert, &why));
    let expires_at = earliest_expiry(&chain, &provider);
    let built = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, private));
    let mut config = built.map_err(|why| match why {
        Error::InconsistentKeys(_) => {
            vec![invalid(key, &format!("the key does not match {}", cert.display()))]
        }
        why if why.to_string().contains("UnsupportedCertVersion") => {
            vec![invalid(
                cert,
                &"X.509 version 1 is not supported; reissue the certificate with a subjectAltName",
            )]
        }
        why => vec![invalid(cert, &why)],
    })?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    // Resume TLS sessions with tickets. The default session cache of rustls holds only 256
    // sessions, so after an outage almost no client could resume. Tickets need no memory per
    // client. Their key stays in this process, and changes every six hours.
    config.ticketer = ring::Ticketer::new().map_err(|why| vec![invalid(key, &why)])?;
    Ok(Identity { config: Arc::new(config), validity_error, expires_at })
}

/// The earliest expiry time in a certificate chain. It is read from the error that results from
/// verifying each certificate at a time far in the future.
pub(crate) fn earliest_expiry(
    chain: &[CertificateDer<'static>],
    provider: &Arc<CryptoProvider>,
) -> Option<u64> {
    let too_late = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
    let end = |one| match check_validity(std::slice::from_ref(one), provider, too_late)? {
        CertificateError::ExpiredContext { not_after, .. } => Some(not_after.as_secs()),
        _ => None,
    };
    chain.iter().filter_map(end).min()
}

/// An error if a certificate in the chain is outside its validity period at `now`. Other checks are
/// left to clients.
fn check_validity(
    chain: &[CertificateDer<'static>],
    provider: &Arc<CryptoProvider>,
    now: UnixTime,
) -> Option<CertificateError> {
    let name = ServerName::try_from("localhost").ok()?;
    chain.iter().find_map(|certificate| {
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone()).ok()?;
        let verifier =
            WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(provider)).build();
        // Only the certificate's validity period matters here. The verifier checks that first, so a
        // dummy server name is enough.
        match verifier.ok()?.verify_server_cert(certificate, &[], &name, &[], now) {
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
    fn certificates_outside_their_validity_period_are_detected() {
        let provider = Arc::new(crypto::provider());
        let verifier = |from: i32, to: i32| {
            let key = rcgen::KeyPair::generate().unwrap();
            let mut wanted = rcgen::CertificateParams::new(["rollcall.example".into()]).unwrap();
            wanted.not_before = rcgen::date_time_ymd(from, 1, 1);
            wanted.not_after = rcgen::date_time_ymd(to, 1, 1);
            let chain = [wanted.self_signed(&key).unwrap().der().clone()];
            (check_validity(&chain, &provider, UnixTime::now()), earliest_expiry(&chain, &provider))
        };
        assert_eq!(verifier(2000, 4000).0, None);
        assert!(verifier(2000, 2001).0.unwrap().to_string().contains("expired"));
        assert!(verifier(3000, 4000).0.unwrap().to_string().contains("not valid yet"));
        // The expected expiry is 1 January 2001, 0:00 UTC, in Unix seconds.
        assert_eq!(verifier(2000, 2001).1, Some(978_307_200));
    }
}
