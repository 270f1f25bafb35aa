//! Verifies a JWT's signature with the configured keys. Its claims are read only afterwards.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, Header, Validation, decode, decode_header};
use rollcall_shared::json::exact;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use super::jwks::RemoteKeys;
use super::keys::Key;
use super::{Cause, Digest, Rejection, quoted};

/// The verification keys from the settings `keys` and `secret_file`.
#[derive(Clone, Default)]
pub(super) struct Verifier {
    pub(super) local: Vec<Key>,
    pub(super) remote: Option<Arc<RemoteKeys>>,
}

impl Verifier {
    /// Whether the key with this fingerprint is still configured, so that the connections that it
    /// authenticated may stay open. While a newly configured JWKS URL is being fetched for the
    /// first time, its keys are unknown, and this is true for every key.
    pub(super) fn trusts(&self, fingerprint: &Digest) -> bool {
        let has = |keys: &[Key]| keys.iter().any(|key| key.fingerprint == *fingerprint);
        let is_remote =
            |it: &RemoteKeys| it.is_loading() || it.keys().is_some_and(|set| has(&set.keys));
        has(&self.local) || self.remote.as_deref().is_some_and(is_remote)
    }

    /// Returns the token's claims and the fingerprint of the key that signed it.
    pub(super) fn verify(&self, token: &str) -> Result<(Map<String, Value>, Digest), Rejection> {
        let header = decode_header(token).map_err(|_| not_a_jwt(token))?;
        let fetched = self.remote.as_ref().and_then(|remote| remote.keys());
        let keys = || self.local.iter().chain(fetched.iter().flat_map(|set| &set.keys));

        let mut validation = Validation::new(header.alg);
        // Claims are validated separately, because the library's errors omit the offending values.
        (validation.validate_exp, validation.validate_aud) = (false, false);
        validation.required_spec_claims.clear();
        for key in keys().filter(|key| key.suits(&header)).take(MAX_ATTEMPTS) {
            match decode::<IgnoredAny>(token, &key.key, &validation) {
                Ok(_) => {
                    let claims =
                        read_claims(token).map_err(|error| format!("malformed JWT: {error}"))?;
                    return Ok((claims, key.fingerprint));
                }
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {}
                Err(error) => return Err(format!("malformed JWT: {error}").into()),
            }
        }

        let is_known = header.kid.is_some() && keys().any(|key| key.id == header.kid);
        let may_be_new = !is_known && header.alg.family() != Algorithm::HS256.family();
        let detail = mismatch(&header, &keys().collect::<Vec<_>>());
        Err(match self.remote.as_ref().filter(|_| may_be_new) {
            None => detail.into(),
            Some(_) if fetched.is_some() => {
                Rejection { cause: Cause::UnknownKey, detail, subject: None }
            }
            Some(remote) => {
                let detail = format!("no keys have been fetched from {} yet", remote.url);
                Rejection { cause: Cause::NoKeys, detail, subject: None }
            }
        })
    }
}

/// Decodes the claims without verifying them. The JWT library's own decoding is not used, because
/// its result would depend on the features with which `serde_json` is built.
pub(super) fn read_claims(token: &str) -> Result<Map<String, Value>, Box<dyn std::error::Error>> {
    let json = URL_SAFE_NO_PAD.decode(token.rsplit('.').nth(1).unwrap_or_default())?;
    match exact::input(str::from_utf8(&json)?)? {
        Value::Object(claims) => Ok(claims),
        _ => Err("the claims are not a JSON object".into()),
    }
}

/// Whether verifying this token takes a public-key operation.
pub(crate) fn is_costly(token: &str) -> bool {
    token.len() <= super::TOKEN_BYTES
        && decode_header(token).is_ok_and(|it| it.alg.family() != Algorithm::HS256.family())
}

fn not_a_jwt(token: &str) -> String {
    let hint = if token.starts_with("Bearer ") {
        "; remove the prefix \"Bearer \""
    } else if token.contains(['"', '\'', ' ', '\n']) {
        "; it contains quotes or white space"
    } else if token.split('.').count() == 3 {
        " with a supported `alg`"
    } else {
        ""
    };
    format!("token is neither a configured static token nor a JWT{hint}")
}

fn mismatch(header: &Header, keys: &[&Key]) -> String {
    let id = |id: Option<&str>| quoted(id.map(Value::from).as_ref());
    let actual = format!("`kid` is {} and `alg` is {:?}", id(header.kid.as_deref()), header.alg);
    if let Some(warning) = keys.iter().find_map(|key| key.warning.filter(|_| key.suits(header))) {
        return format!("invalid signature ({actual}); in `secret_file`, {warning}");
    }
    if keys.iter().any(|key| key.suits(header)) {
        return format!("invalid signature ({actual}); sign with the configured key or secret");
    }
    if keys.is_empty() {
        return format!("{actual}, but no key is configured; set `keys` or `secret_file`");
    }
    let describe = |key: &&Key| match &key.id {
        Some(kid) => format!("{} with {:?}", id(Some(kid)), key.algorithms),
        None => format!("any `kid` with {:?}", key.algorithms),
    };
    let expected: Vec<_> = keys.iter().take(MAX_ATTEMPTS).map(describe).collect();
    format!("no configured key matches: {actual}; expected {}", expected.join(" or "))
}

/// Maximum number of keys tried for one token. Bounds the work for a token without a key id.
const MAX_ATTEMPTS: usize = 16;

#[cfg(test)]
mod tests {
    use jsonwebtoken::DecodingKey;
    use ring::rand::SystemRandom;
    use ring::signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair,
        KeyPair as _,
    };

    use super::*;

    struct Issuer {
        algorithm: Algorithm,
        pair: EcdsaKeyPair,
    }

    impl Issuer {
        fn new(algorithm: Algorithm) -> Self {
            let scheme = match algorithm {
                Algorithm::ES256 => &ECDSA_P256_SHA256_FIXED_SIGNING,
                _ => &ECDSA_P384_SHA384_FIXED_SIGNING,
            };
            let random = SystemRandom::new();
            let pkcs8 = EcdsaKeyPair::generate_pkcs8(scheme, &random).unwrap();
            let pair = EcdsaKeyPair::from_pkcs8(scheme, pkcs8.as_ref(), &random).unwrap();
            Self { algorithm, pair }
        }

        fn point(&self) -> &[u8] {
            self.pair.public_key().as_ref()
        }

        fn sign(&self, extension: &str, claims: &str) -> String {
            let header = format!(r#"{{"alg":"{:?}"{extension}}}"#, self.algorithm);
            let message = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
            let signed = self.pair.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
            format!("{message}.{}", URL_SAFE_NO_PAD.encode(signed))
        }

        fn key(&self, point: &[u8]) -> Result<Key, String> {
            Key::new(DecodingKey::from_ec_der(point), &[self.algorithm], [0; 32])
        }

        fn accepts(&self, point: &[u8], token: &str) -> bool {
            Verifier { local: vec![self.key(point).unwrap()], remote: None }.verify(token).is_ok()
        }
    }

    const ANN: &str = r#"{"sub":"ann"}"#;

    #[test]
    fn only_the_signing_key_verifies_an_unchanged_token() {
        let [issuer, other] = [Algorithm::ES256; 2].map(Issuer::new);
        let token = issuer.sign("", ANN);
        let forged = token.replace(&URL_SAFE_NO_PAD.encode(ANN), "e30");

        assert!(issuer.accepts(issuer.point(), &token));
        assert!(!issuer.accepts(other.point(), &token));
        assert!(!issuer.accepts(issuer.point(), &forged));
    }

    #[test]
    fn a_point_may_be_compressed_but_must_be_on_its_curve() {
        for issuer in [Algorithm::ES256, Algorithm::ES384].map(Issuer::new) {
            let point = issuer.point();
            let token = issuer.sign("", ANN);
            let parity = point[point.len() - 1] % 2;
            let compressed = |parity: u8| [&[2 + parity], &point[1..=point.len() / 2]].concat();
            assert!(issuer.accepts(&compressed(parity), &token));
            assert!(!issuer.accepts(&compressed(1 - parity), &token));

            let mut damaged = point.to_vec();
            damaged[point.len() - 1] ^= 1;
            assert!(issuer.key(&damaged).err().unwrap().contains("is not a valid"));
        }
    }

    #[test]
    fn repeated_and_nested_subjects_are_refused() {
        let issuer = Issuer::new(Algorithm::ES256);
        for claims in [r#"{"sub":"ann","sub":"bob"}"#, r#"{"sub":["ann"]}"#] {
            assert!(!issuer.accepts(issuer.point(), &issuer.sign("", claims)), "{claims}");
        }
    }

    #[test]
    fn the_verdict_on_claims_does_not_depend_on_serde_json() {
        let issuer = Issuer::new(Algorithm::ES256);
        let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);

        for (claim, expected) in [
            (r#"{"$serde_json::private::RawValue":1}"#, true),
            ("1.7976931348623157e308", true),
            ("1.7976931348623158e308", false),
            (r#""\ud800""#, false),
            (&nested(126), true),
            (&nested(127), false),
        ] {
            let token = issuer.sign("", &format!(r#"{{"sub":"ann","profile":{claim}}}"#));
            assert_eq!(issuer.accepts(issuer.point(), &token), expected, "{claim}");
        }
    }

    #[test]
    fn unsupported_header_extensions_are_refused() {
        let issuer = Issuer::new(Algorithm::ES256);
        for (extension, expected) in [
            (r#","crit":["bound"],"bound":1"#, false),
            (r#","crit":[]"#, false),
            (r#","b64":false"#, false),
            (r#","b64":"no""#, false),
            (r#","crit":["b64"],"b64":true"#, true),
            (r#","bound":1"#, true),
        ] {
            let token = issuer.sign(extension, ANN);
            assert_eq!(issuer.accepts(issuer.point(), &token), expected, "{extension}");
        }
    }
}
