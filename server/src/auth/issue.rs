//! Creates and inspects tokens for tests and scripts.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use data_encoding::HEXLOWER;
use jsonwebtoken::jwk::{Jwk, JwkSet, ThumbprintHash};
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use serde_json::{Value, json};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use super::{Auth, AuthError, install_jwt_provider, sha256};
use crate::error::first;
use crate::runtime::clock;

/// A key that signs tokens.
pub struct SigningKey {
    key: EncodingKey,
    id: String,
    public: Jwk,
}

/// A shared secret that signs tokens with HS256.
pub struct SigningSecret(super::keys::Secret);

/// The claims of a token to be issued.
#[derive(Clone, Debug)]
pub struct Wish<'a> {
    /// The `sub` claim.
    pub subject: &'a str,
    /// The token's lifetime, in seconds.
    pub seconds: u64,
    /// The optional `iss` claim.
    pub issuer: Option<&'a str>,
    /// The optional `aud` claim.
    pub audience: Option<&'a str>,
    /// The token's permissions as a JSON object, or `None` for the defaults.
    pub rights: Option<&'a Value>,
}

impl Wish<'_> {
    /// Signs the token with HS256 and the secret in this file.
    ///
    /// # Errors
    /// The file is unreadable or unsuitable as a `secret_file`.
    pub fn sign_with_secret(&self, file: &Path) -> io::Result<String> {
        SigningSecret::open(file)?.sign(self)
    }

    fn claims(&self) -> Value {
        let now = clock::unix_millis() / 1000;
        let mut claims = json!({ "sub": self.subject, "iat": now, "exp": now + self.seconds });
        let optional = [("iss", self.issuer), ("aud", self.audience)];
        for (name, value) in optional {
            if let Some(value) = value {
                claims[name] = value.into();
            }
        }
        if let Some(rights) = self.rights {
            claims["rollcall"] = rights.clone();
        }
        claims
    }
}

impl SigningSecret {
    /// Reads a secret as a server reads its `secret_file`.
    ///
    /// # Errors
    /// The file is unreadable or unsuitable as a `secret_file`.
    pub fn open(file: &Path) -> io::Result<Self> {
        install_jwt_provider();
        super::keys::Secret::read(file).map(Self).map_err(io::Error::other)
    }

    /// A warning if the secret's file is valid, but its content is probably not what its author
    /// intended.
    #[must_use]
    pub const fn warning(&self) -> Option<&str> {
        self.0.warning
    }

    /// Signs a token with the given claims.
    ///
    /// # Errors
    /// Signing fails.
    pub fn sign(&self, wish: &Wish<'_>) -> io::Result<String> {
        let key = EncodingKey::from_secret(self.0.signing_key()).map_err(io::Error::other)?;
        encode(&Header::new(Algorithm::HS256), &wish.claims(), &key).map_err(io::Error::other)
    }
}

impl SigningKey {
    /// Reads an ES256 key from a PEM file, creating the file if it is missing. Also returns whether
    /// it was created.
    ///
    /// # Errors
    /// The file does not contain such a key, or cannot be written.
    pub fn open(file: &Path) -> io::Result<(Self, bool)> {
        install_jwt_provider();
        let is_created = !file.exists() && rollcall_io::environment::variable(file).is_none();
        if is_created {
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
                .map_err(io::Error::other)?;
            write_new(file, 0o600, &key.serialize_pem())?;
        }
        let invalid_key =
            |_| io::Error::other("expected an ES256 private key in PEM format (PKCS #8)");
        let PrivateKeyDer::Pkcs8(der) = rollcall_io::pem::private_key(file)? else {
            return Err(io::Error::other(
                "the signing key must be a P-256 key in PKCS #8 format; convert it with `openssl pkey -in FILE -out NEW_FILE`",
            ));
        };
        let key = EncodingKey::from_ec_der(der.secret_pkcs8_der());
        let mut public = Jwk::from_encoding_key(&key, Algorithm::ES256).map_err(invalid_key)?;
        let id = public.thumbprint(ThumbprintHash::SHA256).map_err(invalid_key)?;
        public.common.key_id = Some(id.clone());
        Ok((Self { key, id, public }, is_created))
    }

    /// Adds the public key to the JWKS in `file`, for `keys` in `[auth]`. Returns false if it was
    /// already there.
    ///
    /// # Errors
    /// The file is not a JWKS, or cannot be written.
    pub fn publish(&self, file: &Path) -> io::Result<bool> {
        let mut set = match rollcall_io::read_text(file) {
            Ok(text) => super::keys::parse_key_set(&text).map_err(io::Error::other)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => JwkSet { keys: Vec::new() },
            Err(error) => return Err(error),
        };
        let is_listed = set.keys.iter().any(|key| key.algorithm == self.public.algorithm);
        if !is_listed {
            set.keys.push(self.public.clone());
            fs::write(file, serde_json::to_string_pretty(&set)? + "\n")?;
        }
        Ok(!is_listed)
    }

    /// Signs a token with the given claims.
    ///
    /// # Errors
    /// Signing fails.
    pub fn sign(&self, wish: &Wish<'_>) -> io::Result<String> {
        let header = Header { kid: Some(self.id.clone()), ..Header::new(Algorithm::ES256) };
        encode(&header, &wish.claims(), &self.key).map_err(io::Error::other)
    }
}

/// Generates a static token, and returns it with its SHA-256 in hex.
///
/// # Errors
/// The system's random number generator fails.
pub fn static_token() -> io::Result<(String, String)> {
    let mut random = [0; 24];
    getrandom::fill(&mut random).map_err(io::Error::other)?;
    let token = HEXLOWER.encode(&random);
    let digest = HEXLOWER.encode(&sha256(&token));
    Ok((token, digest))
}

/// Validates a token's permissions as a server does.
///
/// Returns a warning if a server would ignore an invalid entry, or if a name in the permission
/// `rooms`, which takes exact room names, looks like a wildcard pattern.
///
/// # Errors
/// The reason why a server would reject a token with these permissions.
pub fn check_rights(rights: &Value) -> Result<Option<String>, String> {
    let claimed = super::rights::Claimed::from_json(rights)?;
    Ok(claimed.ignored.clone().or_else(|| claimed.pattern_warning()))
}

/// Decodes a JWT's claims without verifying the token.
#[must_use]
pub fn claims(token: &str) -> Option<Value> {
    jsonwebtoken::decode_header(token).ok()?;
    super::jwt::read_claims(token).ok().map(Value::Object)
}

/// Checks that the times among a JWT's claims are in seconds.
///
/// # Errors
/// The reason why every server rejects the token.
pub fn check_time_units(claims: &Value) -> Result<(), String> {
    let checked = claims.as_object().map_or(Ok(()), super::claims::check_time_units);
    checked.map_err(|rejection| rejection.detail)
}

/// Checks tokens against the `[auth]` table of a configuration file.
pub struct Judge(Auth);

impl Judge {
    /// Reads the `[auth]` table of `file`.
    ///
    /// # Errors
    /// The file is unreadable or the table is invalid.
    pub fn open(file: &Path) -> Result<Self, AuthError> {
        Auth::load(file).map(Self).map_err(first)
    }

    /// Downloads the keys, if `keys` is a URL.
    ///
    /// # Errors
    /// The URL is unreachable or has no usable key.
    pub async fn fetch_keys(&self) -> Result<(), String> {
        let Some(remote) = &self.0.verifier.remote else { return Ok(()) };
        let keys = remote.fetch().await;
        remote.store(Some(keys.map_err(|cause| format!("cannot fetch {}: {cause}", remote.url))?));
        Ok(())
    }

    /// Validates a token and returns a description of its subject and permissions.
    ///
    /// # Errors
    /// The reason why the token is rejected.
    pub fn judge(&self, token: &str) -> Result<String, String> {
        let grant = self.0.check(token, clock::unix_millis()).map_err(|it| it.detail)?;
        let rights = rollcall_shared::json::text(&grant.rights.to_wire());
        let warning = grant.warning().map(|it| format!(", but {it}")).unwrap_or_default();
        Ok(format!("{}, with permissions {rights}{warning}", grant.name()))
    }
}

fn write_new(file: &Path, mode: u32, text: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(mode).open(file)?.write_all(text.as_bytes())
}
