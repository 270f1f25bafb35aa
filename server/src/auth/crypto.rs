//! Implements the JWT library's cryptography with the `ring` crate.
//!
//! It verifies signatures of every algorithm that a configured key can have. It creates signatures
//! only with the algorithms that the command `rollcall token` uses.

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::jwk::{EllipticCurve, ThumbprintHash};
use jsonwebtoken::signature::{Error, Signer, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, EncodingKey};
use p256::elliptic_curve::sec1::ToSec1Point as _;
use p256::pkcs8::DecodePrivateKey as _;
use ring::error::Unspecified;
use ring::rand::SystemRandom;
use ring::signature::{
    self, EcdsaKeyPair, KeyPair as _, RsaPublicKeyComponents, UnparsedPublicKey,
};
use ring::{digest, hmac};

/// Installs Rollcall's implementation of signatures (a *provider*) in the JWT library, unless one
/// is installed already. Every function that loads a key calls this first.
///
/// The library has one provider per process. A program that embeds the server keeps the provider
/// that it has chosen, because that program may sign with an algorithm that Rollcall's lacks.
pub fn install_jwt_provider() {
    if CryptoProvider::try_get_default().is_none() {
        // This fails only if another thread has just installed a provider.
        PROVIDER.install_default().ok();
    }
}

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: signer,
    verifier_factory: verifier,
    key_utils: KeyUtils {
        ec_pub_components_from_private_key: public_point,
        compute_digest,
        ..KeyUtils::new_unimplemented()
    },
};

struct Verification {
    algorithm: Algorithm,
    key: DecodingKey,
}

fn verifier(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>> {
    // The key must be of the algorithm's family. Otherwise a JWK with a public key and `"alg":
    // "HS256"` would act as a secret that everyone knows.
    if key.family() != algorithm.family() {
        return Err(ErrorKind::InvalidKeyFormat.into());
    }
    Ok(Box::new(Verification { algorithm: *algorithm, key: key.clone() }))
}

impl Verifier<Vec<u8>> for Verification {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> std::result::Result<(), Error> {
        let bytes = || self.key.try_get_as_bytes().map_err(|_| Unspecified);
        let mac = |hash| hmac::verify(&hmac::Key::new(hash, bytes()?), message, signed);
        let curve = |scheme| UnparsedPublicKey::new(scheme, bytes()?).verify(message, signed);
        let rsa = |padding| {
            let DecodingKeyKind::RsaModulusExponent { n, e } = self.key.kind() else {
                return Err(Unspecified);
            };
            let key =
                RsaPublicKeyComponents { n: without_leading_zeros(n), e: without_leading_zeros(e) };
            key.verify(padding, message, signed)
        };

        let verdict = match self.algorithm {
            Algorithm::HS256 => mac(hmac::HMAC_SHA256),
            Algorithm::HS384 => mac(hmac::HMAC_SHA384),
            Algorithm::HS512 => mac(hmac::HMAC_SHA512),
            Algorithm::ES256 => curve(&signature::ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => curve(&signature::ECDSA_P384_SHA384_FIXED),
            Algorithm::EdDSA => curve(&signature::ED25519),
            Algorithm::RS256 => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => rsa(&signature::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => rsa(&signature::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => rsa(&signature::RSA_PSS_2048_8192_SHA512),
            _ => Err(Unspecified),
        };
        verdict.map_err(|Unspecified| Error::new())
    }
}

impl JwtVerifier for Verification {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

enum Signing {
    Hs256(Box<hmac::Key>),
    Es256(Box<EcdsaKeyPair>),
}

fn signer(algorithm: &Algorithm, key: &EncodingKey) -> Result<Box<dyn JwtSigner>> {
    let key = key.as_bytes();
    Ok(Box::new(match algorithm {
        Algorithm::HS256 => Signing::Hs256(hmac::Key::new(hmac::HMAC_SHA256, key).into()),
        _ => Signing::Es256(key_pair(key, *algorithm)?.into()),
    }))
}

impl Signer<Vec<u8>> for Signing {
    fn try_sign(&self, message: &[u8]) -> std::result::Result<Vec<u8>, Error> {
        match self {
            Self::Hs256(key) => Ok(hmac::sign(key, message).as_ref().to_vec()),
            Self::Es256(pair) => {
                let signed = pair.sign(&SystemRandom::new(), message).map_err(|_| Error::new())?;
                Ok(signed.as_ref().to_vec())
            }
        }
    }
}

impl JwtSigner for Signing {
    fn algorithm(&self) -> Algorithm {
        match self {
            Self::Hs256(_) => Algorithm::HS256,
            Self::Es256(_) => Algorithm::ES256,
        }
    }
}

fn key_pair(pkcs8: &[u8], algorithm: Algorithm) -> Result<EcdsaKeyPair> {
    if algorithm != Algorithm::ES256 {
        return Err(ErrorKind::UnsupportedAlgorithm.into());
    }

    // Compute the public key (a curve point) from the private key. The `ring` crate needs both and
    // cannot derive one from the other, and a private key file may omit the public key, as those
    // exported by Java do.
    let secret = p256::SecretKey::from_pkcs8_der(pkcs8).map_err(|_| ErrorKind::InvalidEcdsaKey)?;
    let point = secret.public_key().to_sec1_point(false);

    let scheme = &signature::ECDSA_P256_SHA256_FIXED_SIGNING;
    let random = SystemRandom::new();
    EcdsaKeyPair::from_private_key_and_public_key(
        scheme,
        &secret.to_bytes(),
        point.as_bytes(),
        &random,
    )
    .map_err(|_| ErrorKind::InvalidEcdsaKey.into())
}

fn public_point(pkcs8: &[u8], algorithm: Algorithm) -> Result<(EllipticCurve, Vec<u8>, Vec<u8>)> {
    let pair = key_pair(pkcs8, algorithm)?;
    // An uncompressed point is a tag byte and two coordinates of equal length.
    let coordinates = &pair.public_key().as_ref()[1..];
    let (x, y) = coordinates.split_at(coordinates.len() / 2);
    Ok((EllipticCurve::P256, x.to_vec(), y.to_vec()))
}

fn compute_digest(data: &[u8], hash: ThumbprintHash) -> Result<Vec<u8>> {
    match hash {
        ThumbprintHash::SHA256 => Ok(digest::digest(&digest::SHA256, data).as_ref().to_vec()),
        _ => Err(ErrorKind::UnsupportedAlgorithm.into()),
    }
}

/// Strips the leading zero bytes of a big-endian number. Some issuers write an RSA key's numbers
/// with a sign byte, which ring refuses.
pub(super) fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signing_key_may_omit_its_public_point() {
        let header = "3041020100301306072a8648ce3d020106082a8648ce3d030107042730250201010420";
        let pkcs8 = data_encoding::HEXLOWER.decode(format!("{header}{:064x}", 1).as_bytes());

        // The public point of the secret 1 is the curve's generator.
        let (_, x, _) = public_point(&pkcs8.unwrap(), Algorithm::ES256).unwrap();
        assert_eq!(x[..4], [0x6b, 0x17, 0xd1, 0xf2]);
    }
}
