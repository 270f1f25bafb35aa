//! Signs the ES256 tokens of simulated users.

use std::{fs, path::Path};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair},
};
use serde_json::{Value, json};

use crate::plan::Result;

pub(crate) struct Issuer(EcdsaKeyPair);

impl Issuer {
    /// Creates a key, and writes its public half to `file`.
    pub(crate) fn new(file: &Path) -> Result<Self> {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        fs::write(file, pair.public_key_pem())?;
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let key = EcdsaKeyPair::from_pkcs8(algorithm, &pair.serialize_der(), &SystemRandom::new());
        Ok(Self(key.map_err(|why| why.to_string())?))
    }

    pub(crate) fn sign(&self, subject: &str) -> String {
        self.sign_with(subject, &json!({ "register": ["*/{sub}"], "watch": ["*"] }))
    }

    pub(crate) fn sign_with(&self, subject: &str, permissions: &Value) -> String {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let claims =
            json!({ "sub": subject, "iat": now, "exp": now + 3600, "rollcall": permissions });
        let parts =
            [r#"{"alg":"ES256"}"#, &claims.to_string()].map(|it| URL_SAFE_NO_PAD.encode(it));
        let message = parts.join(".");
        let signature = self.0.sign(&SystemRandom::new(), message.as_bytes());
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature.expect("the system has entropy")))
    }
}
