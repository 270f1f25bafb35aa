//! Parses X.509 certificates of any version and checks signatures. It makes no trust decisions.

use rollcall_io::crypto;
use tokio_rustls::rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use x509_cert::{
    TbsCertificate,
    der::{
        self, Decode, Encode as _, EncodeValue, Reader as _, SliceReader,
        asn1::{AnyRef, BitString},
        oid::AssociatedOid,
    },
    spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned},
};

#[derive(Debug)]
pub(super) struct Certificate {
    pub(super) der: CertificateDer<'static>,
    pub(super) body: TbsCertificate,
    pub(super) signed: Signed,
}

impl Certificate {
    pub(super) fn parse(der: &CertificateDer<'_>) -> der::Result<Self> {
        let signed = Signed::parse(der)?;
        let body = TbsCertificate::from_der(&signed.body)?;
        Ok(Self { der: der.clone().into_owned(), body, signed })
    }

    /// Skips certificates that cannot be parsed, since they cannot be part of a chain.
    pub(super) fn parse_all(all: &[CertificateDer<'_>]) -> Vec<Self> {
        all.iter().filter_map(|der| Self::parse(der).ok()).collect()
    }

    /// Whether the extension `T` is absent, or well-formed and accepted by `allows`.
    pub(super) fn permits<'a, T>(&'a self, allows: impl FnOnce(T) -> bool) -> bool
    where
        T: Decode<'a> + AssociatedOid,
    {
        self.body.get::<T>().is_ok_and(|found| found.is_none_or(|(_, value)| allows(value)))
    }
}

/// The signed envelope of a certificate or a revocation list.
#[derive(Debug)]
pub(super) struct Signed {
    /// The bytes that the signature covers.
    pub(super) body: Vec<u8>,
    algorithm: AlgorithmIdentifierOwned,
    signature: BitString,
}

impl Signed {
    pub(super) fn parse(der: &[u8]) -> der::Result<Self> {
        SliceReader::new(der)?.sequence(|fields| {
            let body = fields.decode::<AnyRef<'_>>()?.to_der()?;
            Ok(Self { body, algorithm: fields.decode()?, signature: fields.decode()? })
        })
    }

    pub(super) fn is_signed_by(&self, issuer: &Certificate) -> bool {
        let all = crypto::provider().signature_verification_algorithms.all.iter().copied();
        let algorithms = all.filter(|it| encodes_as(&self.algorithm, &it.signature_alg_id()));
        let key = &issuer.body.subject_public_key_info;
        is_signed(key, algorithms, &self.body, self.signature.raw_bytes())
    }
}

pub(super) fn is_signed(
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
