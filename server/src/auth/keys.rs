//! Keys that verify signatures, and the formats they come in: JWKS, JWK, PEM and a shared secret.
//!
//! Errors never quote key material, because a key may be symmetric.

mod pem;
mod secret;

use std::path::Path;

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, ThumbprintHash};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, Header, crypto};
use p256::elliptic_curve::sec1::ToSec1Point as _;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::crypto::{install_jwt_provider, without_leading_zeros};
use super::{Digest, sha256};
pub(super) use secret::Secret;

/// A verification key.
#[derive(Clone)]
pub(super) struct Key {
    pub(super) id: Option<String>,
    /// A hash of the key material. After the keys are reloaded, it shows whether this key is still
    /// among them.
    pub(super) fingerprint: Digest,
    /// The allowed algorithms. They are of one family, so a token cannot make a public key serve as
    /// an HMAC secret.
    pub(super) algorithms: Vec<Algorithm>,
    pub(super) key: DecodingKey,
    /// A warning if something in the key's file is probably unintended.
    pub(super) warning: Option<&'static str>,
}

/// The usable keys of one file or URL.
#[derive(Default)]
pub(super) struct KeySet {
    pub(super) keys: Vec<Key>,
    /// The reason for each signature key that was skipped as unusable.
    pub(super) skipped: Vec<String>,
}

#[derive(Deserialize)]
struct Jwks {
    keys: Vec<Value>,
}

impl KeySet {
    /// Reads a JWKS, JWK or PEM file. An empty JWKS is valid: it rejects every token.
    pub(super) fn from_file(file: &Path) -> Result<Self, String> {
        let text = rollcall_io::pem::read(file).map_err(|error| error.to_string())?;
        if text.lines().any(|line| line.starts_with("-----BEGIN")) {
            return Self::collect(pem::keys(&text));
        }
        // The file is not PEM, so parse it as JSON. The PEM reader above may have altered the text,
        // so read the file again to get the right line numbers in parse errors.
        let text = rollcall_io::read_text(file).map_err(|error| error.to_string())?;
        Self::collect(json_keys(&text)?)
    }

    /// Parses the response of a JWKS URL. An empty key set counts as an outage of the identity
    /// provider.
    pub(super) fn from_response(body: &[u8]) -> Result<Self, String> {
        let text = rollcall_io::text::decode(body).map_err(|error| error.to_string())?;
        let mut keys = json_keys(&text)?;
        if keys.is_empty() {
            return Err("the key set is empty".to_owned());
        }
        for key in &mut keys {
            if key.as_ref().is_ok_and(|it| it.key.family() == Algorithm::HS256.family()) {
                *key = Err("a symmetric key at a URL is not secret; use `secret_file`".to_owned());
            }
        }
        Self::collect(keys)
    }

    fn collect(keys: Vec<Result<Key, String>>) -> Result<Self, String> {
        if keys.len() > MAX_KEYS {
            return Err(format!("found {} signature keys; the limit is {MAX_KEYS}", keys.len()));
        }
        let mut set = Self::default();
        for key in keys {
            match key {
                Ok(key) => set.keys.push(key),
                Err(cause) => set.skipped.push(cause),
            }
        }
        if set.keys.is_empty() && !set.skipped.is_empty() {
            return Err(format!("no usable key: {}", set.skipped.join("; ")));
        }
        Ok(set)
    }
}

impl Key {
    pub(super) fn new(
        key: DecodingKey,
        algorithms: &[Algorithm],
        fingerprint: Digest,
    ) -> Result<Self, String> {
        install_jwt_provider();
        if key.try_get_as_bytes().is_ok_and(|bytes| bytes.len() < MIN_KEY_BYTES) {
            return Err(format!("is too short; use at least {MIN_KEY_BYTES} bytes"));
        }
        if let DecodingKeyKind::RsaModulusExponent { n, .. } = key.kind()
            && without_leading_zeros(n).len() * 8 < MIN_RSA_BITS
        {
            return Err(format!("is too short; use an RSA key of at least {MIN_RSA_BITS} bits"));
        }

        // Detect a key that does not match its algorithm at load time, not when the first client
        // connects.
        let invalid = || format!("is not a valid {:?} key", algorithms[0]);
        crypto::verify("", b"", &key, algorithms[0]).map_err(|_| invalid())?;
        let key = with_plain_point(key, algorithms[0]).ok_or_else(invalid)?;
        Ok(Self { id: None, fingerprint, algorithms: algorithms.to_vec(), key, warning: None })
    }

    /// Reads the HS256 keys from the file that the setting `secret_file` names. That file holds the
    /// secret that the server shares with the token issuer, or several during a key rotation.
    pub(super) fn from_secret_file(file: &Path) -> Result<Vec<Self>, String> {
        let secret = Secret::read(file)?;
        let key = |bytes| {
            let key = DecodingKey::from_secret(bytes).map_err(|error| error.to_string())?;
            Ok(Self {
                warning: secret.warning,
                ..Self::new(key, &[Algorithm::HS256], sha256(bytes))?
            })
        };
        secret.keys().map(key).collect()
    }

    /// Whether a token with this header can have been signed with this key.
    pub(super) fn suits(&self, header: &Header) -> bool {
        let is_named = header.kid.is_none() || self.id.is_none() || header.kid == self.id;
        is_named && self.algorithms.contains(&header.alg)
    }

    fn from_jwk(jwk: &Value) -> Result<Self, String> {
        const INVALID: &str = "has a missing or invalid field";
        install_jwt_provider();
        let jwk = &Jwk::deserialize(jwk).map_err(|_| INVALID)?;
        if jwk.common.key_operations.as_ref().is_some_and(|it| !it.contains(&KeyOperations::Verify))
        {
            return Err(
                "must not verify signatures, because its `key_ops` lack \"verify\"".to_owned()
            );
        }
        let algorithm = match (jwk.common.key_algorithm, &jwk.algorithm) {
            (Some(algorithm), _) => Algorithm::try_from(algorithm).ok(),
            (None, AlgorithmParameters::RSA(_)) => Some(Algorithm::RS256),
            (None, AlgorithmParameters::EllipticCurve(it)) => match it.curve {
                EllipticCurve::P256 => Some(Algorithm::ES256),
                EllipticCurve::P384 => Some(Algorithm::ES384),
                _ => None,
            },
            (None, AlgorithmParameters::OctetKeyPair(_)) => Some(Algorithm::EdDSA),
            (None, AlgorithmParameters::OctetKey(_)) => Some(Algorithm::HS256),
            (None, _) => None,
        };
        let key = DecodingKey::from_jwk(jwk).map_err(|_| INVALID)?;
        let algorithm = algorithm.ok_or("uses an unsupported algorithm")?;
        let fingerprint = match &jwk.algorithm {
            // Give a shared secret in a JWK the fingerprint that it would have in `secret_file`.
            // Connections stay open only while their key's fingerprint is configured, so moving the
            // secret between `secret_file` and `keys` would otherwise disconnect its clients.
            AlgorithmParameters::OctetKey(_) => {
                sha256(key.try_get_as_bytes().map_err(|_| INVALID)?)
            }
            _ => sha256(jwk.thumbprint(ThumbprintHash::SHA256).map_err(|_| INVALID)?),
        };
        Self::new(key, &[algorithm], fingerprint)
    }
}

/// Validates an elliptic-curve public key, and converts its point to the uncompressed form. The
/// `ring` crate, which verifies the signatures, can do neither when a key is loaded.
fn with_plain_point(key: DecodingKey, algorithm: Algorithm) -> Option<DecodingKey> {
    let bytes = key.try_get_as_bytes().unwrap_or_default();
    match algorithm {
        Algorithm::ES256 => {
            let point = p256::PublicKey::from_sec1_bytes(bytes).ok()?;
            Some(DecodingKey::from_ec_der(point.to_sec1_point(false).as_bytes()))
        }
        Algorithm::ES384 => {
            let point = p384::PublicKey::from_sec1_bytes(bytes).ok()?;
            Some(DecodingKey::from_ec_der(point.to_sec1_point(false).as_bytes()))
        }
        Algorithm::EdDSA if ed25519_dalek::VerifyingKey::try_from(bytes).is_err() => None,
        _ => Some(key),
    }
}

/// Parses JSON, ignoring comment lines.
pub(super) fn parse_key_set<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, String> {
    let is_comment = |line: &str| ["#", "//"].iter().any(|it| line.trim_start().starts_with(it));
    let lines: Vec<_> = text.lines().map(|line| if is_comment(line) { "" } else { line }).collect();
    serde_json::from_str(&lines.join("\n")).map_err(|error| {
        let cause = match text.trim() {
            "" => "it is empty".to_owned(),
            text if text.starts_with("-----BEGIN") => "it is in PEM format".to_owned(),
            _ if error.is_data() => format!("missing or invalid field at line {}", error.line()),
            _ => error.to_string(),
        };
        format!(
            r#"invalid JSON Web Key Set (JWKS): {cause}; expected {{"keys": [{{"kty": ...}}]}}"#
        )
    })
}

/// The signature keys of a JWKS, a single JWK, or Firebase's object of certificates by key id.
fn json_keys(text: &str) -> Result<Vec<Result<Key, String>>, String> {
    let named = |id: Option<&str>, key: Result<Key, String>| match key {
        Ok(key) => Ok(Key { id: id.map(str::to_owned), ..key }),
        Err(cause) => Err(format!("the key {:?} {cause}", id.unwrap_or_default())),
    };
    let object: Map<String, Value> = parse_key_set(text)?;
    let jwks = match parse_key_set(text) {
        Ok(Jwks { keys }) => keys,
        Err(_) if object.contains_key("kty") => vec![object.into()],
        Err(_) if object.contains_key("jwks_uri") => {
            return Err("found an OpenID discovery document; use its `jwks_uri`".to_owned());
        }
        Err(error) => {
            let certificates = object.iter().filter_map(|(id, text)| {
                Some(named(Some(id), pem::keys(text.as_str()?).into_iter().next()?))
            });
            return Some(certificates.collect::<Vec<_>>()).filter(|it| !it.is_empty()).ok_or(error);
        }
    };
    let supported = jwks.iter().filter(|jwk| is_supported(jwk));
    let keys: Vec<_> =
        supported.map(|jwk| named(jwk["kid"].as_str(), Key::from_jwk(jwk))).collect();
    if keys.is_empty() && !jwks.is_empty() {
        return Err("found 0 supported signature keys; use RSA, P-256, P-384 or Ed25519".to_owned());
    }
    Ok(keys)
}

/// Whether a JWK is a supported signature key. Providers also publish encryption keys and newer key
/// types, which are skipped without a warning.
fn is_supported(jwk: &Value) -> bool {
    let is = |field: &str, known: &dyn Fn(&str) -> bool| jwk[field].as_str().is_none_or(known);
    is("use", &|usage| usage == "sig")
        && is("kty", &|kind| ["RSA", "EC", "OKP", "oct"].contains(&kind))
        && is("crv", &|curve| ["P-256", "P-384", "Ed25519"].contains(&curve))
        && is("alg", &|algorithm| algorithm.parse::<Algorithm>().is_ok())
}

const MAX_KEYS: usize = 100;
/// RFC 7518, section 3.2: an HS256 key is at least as long as the hash.
const MIN_KEY_BYTES: usize = 32;
/// Minimum RSA key size, from RFC 7518, section 3.3.
const MIN_RSA_BITS: usize = 2048;

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unusable_key_is_skipped_unless_it_is_the_only_one() {
        let secret = |value: &str| json!({ "kty": "oct", "alg": "HS256", "k": value });
        let good = secret("MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY");
        let parse =
            |keys: &[&Value]| KeySet::collect(json_keys(&json!({ "keys": keys }).to_string())?);
        for bad in
            [secret("c2hvcnQ"), secret("?"), json!({ "kty": "EC", "crv": "P-256" }), json!(5)]
        {
            let KeySet { keys, skipped } = parse(&[&bad, &good]).unwrap();
            assert_eq!((keys.len(), skipped.len()), (1, 1), "{bad}");
            assert!(!parse(&[&bad]).err().unwrap().contains("c2hvcnQ"));
        }
        assert!(parse(&[&json!({ "kty": "RSA", "use": "enc", "n": "AQAB" })]).is_err());
        let published = KeySet::from_response(good.to_string().as_bytes());
        assert!(published.err().unwrap().contains("not secret"));
    }

    #[test]
    fn a_jwk_must_be_long_enough_and_allow_verifying() {
        let rsa = |zeros: usize, bytes: usize| {
            let modulus = URL_SAFE_NO_PAD.encode([vec![0; zeros], vec![0xff; bytes]].concat());
            json!({ "kty": "RSA", "n": modulus, "e": "AQAB" })
        };
        let with_operations = |operations: Value| {
            let mut key = rsa(0, 256);
            key["key_ops"] = operations;
            key
        };
        for (jwk, error) in [
            (rsa(0, 256), None),
            (rsa(0, 128), Some("at least 2048 bits")),
            (rsa(128, 128), Some("at least 2048 bits")),
            (with_operations(json!(["sign", "verify"])), None),
            (with_operations(json!(["sign"])), Some("`key_ops`")),
            (with_operations(json!(["encrypt"])), Some("`key_ops`")),
            (with_operations(json!([])), Some("`key_ops`")),
            (with_operations(json!("verify")), Some("invalid field")),
        ] {
            let found = KeySet::from_response(jwk.to_string().as_bytes()).err();
            assert_eq!(found.is_some(), error.is_some(), "{jwk}: {found:?}");
            assert!(found.unwrap_or_default().contains(error.unwrap_or_default()), "{jwk}");
        }
    }

    #[test]
    fn a_jwk_must_be_a_key_of_its_algorithm() {
        let edwards = |bytes: usize, algorithm: &str| {
            let point = URL_SAFE_NO_PAD.encode(vec![9; bytes]);
            Key::from_jwk(&json!({ "kty": "OKP", "crv": "Ed25519", "x": point, "alg": algorithm }))
        };
        assert!(edwards(32, "EdDSA").is_ok());
        let off_curve = URL_SAFE_NO_PAD.encode([2; 32]);
        assert!(Key::from_jwk(&json!({ "kty": "OKP", "crv": "Ed25519", "x": off_curve })).is_err());
        for (bytes, algorithm) in [(33, "EdDSA"), (32, "HS256"), (32, "ES256"), (32, "RS256")] {
            let error = edwards(bytes, algorithm).err();
            assert_eq!(error, Some(format!("is not a valid {algorithm} key")));
        }
    }
}
