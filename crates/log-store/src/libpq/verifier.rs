//! Verifies a PostgreSQL server's certificate against a CA file. It is never used with the system's CAs.
//!
//! rustls decides wherever it can. The commands in PostgreSQL's manual produce three things that libpq accepts and
//! rustls does not: a self-signed CA certificate used by the server itself, X.509 version 1 certificates, and a host
//! name that appears only in the Common Name.

use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key},
    pki_types::{
        CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
        UnixTime,
    },
    server::ParsedCertificate,
};
use x509_cert::{
    Certificate, TbsCertificate, Version,
    der::{
        Decode as _, Encode as _, EncodeValue,
        oid::{
            AssociatedOid as _,
            db::{rfc4519::COMMON_NAME, rfc5280::ID_KP_SERVER_AUTH},
        },
    },
    ext::pkix::{
        BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints, SubjectAltName,
        name::GeneralName,
    },
    spki::SubjectPublicKeyInfoOwned,
};

#[derive(Debug)]
pub(super) struct Verifier {
    /// `None` accepts any certificate.
    trusted: Option<Vec<CertificateDer<'static>>>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(trusted: Vec<CertificateDer<'static>>, checks_name: bool) -> Self {
        Self { trusted: Some(trusted), checks_name, ..Self::encryption_only() }
    }

    /// Checks only that the server holds the key of its certificate, which channel binding relies on.
    pub(super) fn encryption_only() -> Self {
        let algorithms = ring::default_provider().signature_verification_algorithms;
        Self { trusted: None, checks_name: false, algorithms }
    }

    fn verify_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        trusted: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        match Certificate::from_der(leaf) {
            Ok(parsed) if trusted.contains(leaf) => verify_dates(&parsed.tbs_certificate, now),
            Ok(parsed) if parsed.tbs_certificate.version == Version::V1 => {
                self.verify_version_1(&parsed, &parse(intermediates), &parse(trusted), now)
            }
            _ => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(trusted.iter().cloned());
                let (leaf, all) = (ParsedCertificate::try_from(leaf)?, self.algorithms.all);
                verify_server_cert_signed_by_trust_anchor(&leaf, &roots, intermediates, now, all)
            }
        }
    }

    fn verify_version_1(
        &self,
        leaf: &Certificate,
        intermediates: &[Certificate],
        roots: &[Certificate],
        now: UnixTime,
    ) -> Result<(), Error> {
        verify_dates(&leaf.tbs_certificate, now)?;
        let mut current = leaf;
        for depth in 0..CHAIN_LENGTH_MAX {
            let is_issuer = |issuer: &Certificate, is_root: bool| {
                let issuer = &issuer.tbs_certificate;
                let is_version_1_root =
                    is_root && issuer.version == Version::V1 && issuer.subject == issuer.issuer;
                (is_version_1_root || may_issue(issuer, depth))
                    && verify_dates(issuer, now).is_ok()
                    && self.has_signed(issuer, current)
            };
            if roots.iter().any(|root| is_issuer(root, true)) {
                return Ok(());
            }
            let Some(next) = intermediates.iter().find(|it| is_issuer(it, false)) else { break };
            current = next;
        }
        Err(CertificateError::UnknownIssuer.into())
    }

    fn has_signed(&self, issuer: &TbsCertificate, certificate: &Certificate) -> bool {
        let Certificate { tbs_certificate: body, signature, .. } = certificate;
        let all = self.algorithms.all.iter().copied();
        let algorithms = all.filter(|it| encodes_as(&body.signature, &it.signature_alg_id()));
        let key = &issuer.subject_public_key_info;
        issuer.subject == body.issuer
            && body.to_der().is_ok_and(|it| is_signed(key, algorithms, &it, signature.raw_bytes()))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trusted) = &self.trusted else { return Ok(ServerCertVerified::assertion()) };
        self.verify_chain(leaf, intermediates, trusted, now)?;
        // rustls applies name constraints only to alternative names, so a Common Name would bypass them.
        let has_common_name = matches_common_name(leaf, name)
            && trusted.iter().chain(intermediates).all(is_unconstrained);
        if self.checks_name && !has_common_name {
            let leaf = ParsedCertificate::try_from(leaf);
            verify_server_name(&leaf.map_err(|_| CertificateError::NotValidForName)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoOwned::from_der(&public_key(certificate)?);
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let algorithms = schemes.flat_map(|(_, algorithms)| algorithms.iter().copied());
        if key.is_ok_and(|key| is_signed(&key, algorithms, message, signed.signature())) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The public key of a certificate of any X.509 version.
pub(super) fn public_key(
    der: &CertificateDer<'_>,
) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    ParsedCertificate::try_from(der).map(|it| it.subject_public_key_info()).or_else(|error| {
        let body = Certificate::from_der(der).map(|it| it.tbs_certificate);
        body.and_then(|it| it.subject_public_key_info.to_der()).map(Into::into).map_err(|_| error)
    })
}

fn parse(certificates: &[CertificateDer<'_>]) -> Vec<Certificate> {
    certificates.iter().filter_map(|der| Certificate::from_der(der).ok()).collect()
}

fn verify_dates(certificate: &TbsCertificate, now: UnixTime) -> Result<(), Error> {
    if now.as_secs() < certificate.validity.not_before.to_unix_duration().as_secs() {
        Err(CertificateError::NotValidYet.into())
    } else if now.as_secs() > certificate.validity.not_after.to_unix_duration().as_secs() {
        Err(CertificateError::Expired.into())
    } else {
        Ok(())
    }
}

/// Whether this is a CA that may have `depth` intermediates below it. A restriction that is not evaluated here
/// disqualifies it.
fn may_issue(issuer: &TbsCertificate, depth: u8) -> bool {
    let Ok(Some((_, basic))) = issuer.get::<BasicConstraints>() else { return false };
    let is_permitted = issuer.extensions.iter().flatten().all(|extension| {
        let (id, value) = (extension.extn_id, extension.extn_value.as_bytes());
        if id == KeyUsage::OID {
            KeyUsage::from_der(value).is_ok_and(|usage| usage.key_cert_sign())
        } else if id == ExtendedKeyUsage::OID {
            ExtendedKeyUsage::from_der(value).is_ok_and(|it| it.0.contains(&ID_KP_SERVER_AUTH))
        } else {
            id == BasicConstraints::OID || !extension.critical && id != NameConstraints::OID
        }
    });
    basic.ca && basic.path_len_constraint.is_none_or(|limit| depth <= limit) && is_permitted
}

fn is_unconstrained(der: &CertificateDer<'_>) -> bool {
    let found =
        Certificate::from_der(der).and_then(|it| it.tbs_certificate.get::<NameConstraints>());
    matches!(found, Ok(None))
}

/// The Common Name counts only if the certificate has no alternative name of the host's type.
fn matches_common_name(leaf: &CertificateDer<'_>, host: &ServerName<'_>) -> bool {
    let Ok(leaf) = Certificate::from_der(leaf).map(|it| it.tbs_certificate) else { return false };
    let Ok(alternatives) = leaf.get::<SubjectAltName>() else { return false };
    let is_dns = matches!(host, ServerName::DnsName(_));
    let is_overridden = alternatives.iter().flat_map(|(_, names)| &names.0).any(|name| {
        matches!(
            (name, is_dns),
            (GeneralName::DnsName(_), true) | (GeneralName::IpAddress(_), false)
        )
    });
    let mut attributes = leaf.subject.0.iter().flat_map(|part| part.0.iter());
    let common = attributes.find(|attribute| attribute.oid == COMMON_NAME);
    let Some(common) = common.filter(|_| !is_overridden) else { return false };
    let (common, host) = (common.value.value(), host.to_str());
    match (common.strip_prefix(b"*."), host.split_once('.')) {
        (Some(domain), Some((_, parent))) if is_dns => {
            domain.eq_ignore_ascii_case(parent.as_bytes())
        }
        _ => common.eq_ignore_ascii_case(host.as_bytes()),
    }
}

fn is_signed(
    key: &SubjectPublicKeyInfoOwned,
    mut algorithms: impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    algorithms.any(|it| {
        encodes_as(&key.algorithm, &it.public_key_alg_id())
            && it.verify_signature(key.subject_public_key.raw_bytes(), message, signature).is_ok()
    })
}

fn encodes_as(value: &impl EncodeValue, expected: &[u8]) -> bool {
    let mut bytes = Vec::new();
    value.encode_value(&mut bytes).is_ok() && bytes == expected
}

/// The most issuers above a version 1 certificate.
const CHAIN_LENGTH_MAX: u8 = 6;
