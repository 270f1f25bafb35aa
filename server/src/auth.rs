//! Authentication: turns a JWT or a static token into a subject and its permissions.
//!
//! Owns the `[auth]` table. The service layer decides which permission a request needs.

mod claims;
mod crypto;
pub mod issue;
mod jwks;
mod jwt;
pub(crate) mod key_refresh;
mod keys;
mod nulls;
mod rights;
mod room_groups;
mod table;

use std::collections::HashMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use data_encoding::HEXLOWER;
use ring::digest;
use rollcall_io::watched::FileStamp;
use rollcall_replica::Database;
use rollcall_shared::id::{RoomName, Subject, Username};
use rollcall_shared::limits::TOKEN_BYTES;

use crate::runtime::clock;
use claims::{Claims, Rules};
#[doc(hidden)]
pub use crypto::install_jwt_provider;
use jwks::RemoteKeys;
use jwt::Verifier;
pub(crate) use jwt::is_costly;
use rights::Defaults;
pub(crate) use rights::{Permissions, matches_any, may_watch};

/// The tokens that a server accepts.
#[derive(Clone, Default)]
pub(crate) struct Auth {
    /// The configuration file's text at the server's start or last reload. The static tokens that
    /// this text lists may differ from those that the server accepts now, because `with_tokens_of`
    /// can replace the accepted ones without a reload.
    text: Arc<str>,
    verifier: Verifier,
    rules: Rules,
    defaults: Defaults,
    /// Patterns for the rooms that clients may read without a token.
    public_rooms: Vec<String>,
    /// Whether clients may ask how many listeners a public room has. A public room is one that
    /// clients may read without a token.
    pub(crate) public_counts: bool,
    /// The paths of the key files, each with its modification time and size from just before it was
    /// read.
    pub(crate) files: Vec<(PathBuf, Option<FileStamp>)>,
    /// Static tokens by their SHA-256.
    tokens: HashMap<Digest, (Subject, Arc<Permissions>)>,
    /// Valid settings that are probably unintended.
    pub(crate) warnings: Vec<String>,
}

/// Why a token is refused.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) cause: Cause,
    /// The detailed reason for the rejection. For operators only, because it quotes the
    /// configuration.
    pub(crate) detail: String,
    /// The token's subject, if its signature is valid.
    pub(crate) subject: Option<Subject>,
}

/// The kinds of [`Rejection`] that need different handling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Invalid,
    Expired,
    /// This claim is a time in milliseconds instead of seconds.
    Milliseconds(&'static str),
    Revoked,
    /// The token was issued before a `rollcall restore` or `rollcall resume` that revoked all
    /// earlier tokens.
    Restored,
    Blocked,
    /// The token's signing key is not among the cached keys of the JWKS URL. It may have been added
    /// there since the last fetch.
    UnknownKey,
    /// No fetch of the JWKS URL has succeeded, so the token may be valid.
    NoKeys,
}

impl From<String> for Rejection {
    fn from(detail: String) -> Self {
        Self { cause: Cause::Invalid, detail, subject: None }
    }
}

type Digest = [u8; digest::SHA256_OUTPUT_LEN];

/// The subject, permissions and expiry that a token grants.
#[derive(Clone, Debug)]
pub(crate) struct Grant {
    /// The token's subject. `None` for the operator key and for anonymous clients.
    pub(crate) subject: Option<Subject>,
    pub(crate) rights: Arc<Permissions>,
    /// The token's expiry, in Unix milliseconds.
    pub(crate) expires_at_ms: Option<u64>,
    proof: Proof,
}

/// How a client was authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Proof {
    /// The client sent no token. This is allowed if some rooms are configured as public.
    Anonymous,
    /// This server's operator key.
    OperatorKey,
    /// A static token with this SHA-256.
    Static(Digest),
    /// A JWT signed by the key with this fingerprint.
    Signed { key: Digest, issued_at_s: Option<u64> },
}

impl Grant {
    /// The grant for this server's operator key.
    pub(crate) fn of_operator() -> Self {
        let rights = Arc::new(Permissions::unrestricted(true));
        Self { subject: None, rights, expires_at_ms: None, proof: Proof::OperatorKey }
    }

    /// A warning about the token's permissions: an invalid entry was ignored, a name in `rooms`
    /// looks like a pattern, or the token's subject is not a valid name for joining its rooms.
    pub(crate) fn warning(&self) -> Option<String> {
        self.rights.ignored.clone().or_else(|| self.rights.pattern_warning.clone()).or_else(|| {
            let subject = self.subject.as_ref()?.as_str();
            let is_member_name = Username::new(subject).is_ok() && !subject.contains('/');
            let has_rooms = self.rights.rooms.as_ref().is_some_and(|rooms| !rooms.is_empty());
            (has_rooms && !is_member_name && self.rights.register.is_empty()).then(|| {
                "its subject is not a valid member name, so it cannot join its rooms; grant a name with \
                 \"register\": [\"ROOM/NAME\"], or set `subject_claim`"
                    .to_owned()
            })
        })
    }

    /// The token subject, or a descriptive label if the caller is the operator or an anonymous
    /// client.
    pub(crate) fn name(&self) -> &str {
        let unnamed = if self.is_anonymous() { "an anonymous client" } else { "operator" };
        self.subject.as_ref().map_or(unnamed, Subject::as_str)
    }

    pub(crate) const fn is_anonymous(&self) -> bool {
        matches!(self.proof, Proof::Anonymous)
    }

    /// Whether the token is a JWT. Other tokens cannot be revoked.
    pub(crate) const fn is_signed(&self) -> bool {
        matches!(self.proof, Proof::Signed { .. })
    }

    /// The `iat` (issue time) of a JWT, or 0 if it has none. Returns `None` for other credentials,
    /// which cannot be revoked.
    pub(crate) fn issued_at_s(&self) -> Option<u64> {
        let Proof::Signed { issued_at_s, .. } = &self.proof else { return None };
        Some(issued_at_s.unwrap_or(0))
    }

    pub(crate) fn check_revocation(&self, database: &Database) -> Result<(), Rejection> {
        let (Some(subject), Proof::Signed { issued_at_s, .. }) = (&self.subject, &self.proof)
        else {
            return Ok(());
        };
        let now_ms = clock::unix_millis();
        if database.revocations().refuses(subject, *issued_at_s, now_ms) {
            if database.revocations().blocked_until_ms(subject, now_ms).is_some() {
                let detail = format!("{subject} is blocked; `rollcall unblock` lifts the block");
                return Err(Rejection {
                    cause: Cause::Blocked,
                    detail,
                    subject: Some(subject.clone()),
                });
            }
            let actual = quoted(issued_at_s.map(Into::into).as_ref());
            let cutoff = database.revocations().refusing_cutoff(*issued_at_s, now_ms);
            let expected = database.revocations().issued_before(subject).max(cutoff).unwrap_or(0);
            let (cause, origin) = match cutoff {
                Some(_) => (Cause::Restored, " by a restore with --revoke-tokens"),
                None => (Cause::Revoked, ""),
            };
            let detail = format!(
                "token of {subject} is revoked{origin}: claim `iat` is {actual}; expected at least {expected}"
            );
            return Err(Rejection { cause, detail, subject: Some(subject.clone()) });
        }
        Ok(())
    }

    /// The time until the token expires, or `None` if it never does.
    pub(crate) fn time_left(&self, now_ms: u64) -> Option<Duration> {
        Some(Duration::from_millis(self.expires_at_ms?.saturating_sub(now_ms)))
    }
}

/// An error in the `[auth]` table.
#[derive(Debug)]
pub struct AuthError {
    file: PathBuf,
    detail: String,
}

impl fmt::Display for AuthError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: [auth] {}", self.file.display(), self.detail.trim_end())
    }
}

impl std::error::Error for AuthError {}

impl Auth {
    /// Reads the `[auth]` table of `file` and the key files that it names.
    ///
    /// # Errors
    /// Returns all errors found, not only the first.
    pub(crate) fn load(file: &Path) -> Result<Self, Vec<AuthError>> {
        let text = rollcall_io::read_text(file).map_err(|error| vec![error.to_string()]);
        text.and_then(|text| Self::parse(&text)).map_err(|errors| errors_in(file, errors))
    }

    /// Reads the key files again, using the `[auth]` table as it was last loaded. Later edits to
    /// that table in the configuration file `file` take effect only at a configuration reload.
    ///
    /// # Errors
    /// Those of [`Self::load`].
    pub(crate) fn reload_keys(&self, file: &Path) -> Result<Self, Vec<AuthError>> {
        let reloaded = Self::parse(&self.text).map_err(|errors| errors_in(file, errors))?;
        Ok(reloaded.with_tokens_of(self))
    }

    /// Replaces the static tokens with those of `other`. If such a token omits a permission, the
    /// setting `default_rights` decides whether the token has it. That setting is taken from
    /// `self`, not from `other`.
    pub(crate) fn with_tokens_of(mut self, other: &Self) -> Self {
        self.tokens.clone_from(&other.tokens);
        for (_, rights) in self.tokens.values_mut() {
            *rights = Arc::new(Permissions::clone(rights).with_defaults(self.defaults));
        }

        let is_about_token = |warning: &String| warning.starts_with(TOKENS);
        self.warnings.retain(|warning| !is_about_token(warning));
        self.warnings.extend(other.warnings.iter().filter(|it| is_about_token(it)).cloned());
        self
    }

    pub(crate) fn has_same_tokens(&self, other: &Self) -> bool {
        self.tokens == other.tokens
    }

    /// Keeps the keys that `previous` has cached for the same JWKS URL, and requests a new fetch.
    pub(crate) fn inherit_keys(&mut self, previous: &Self) {
        if let (Some(remote), Some(cached)) = (&mut self.verifier.remote, &previous.verifier.remote)
            && remote.url == cached.url
        {
            cached.invalidate();
            *remote = Arc::clone(cached);
        }
    }

    /// The key cache of the JWKS URL, if one is configured.
    pub(crate) fn remote_keys(&self) -> Option<Arc<RemoteKeys>> {
        self.verifier.remote.clone()
    }

    /// Whether the setting `keys` or `secret_file` is present in `[auth]`, even if the file or URL
    /// that it names has no key at the moment.
    pub(crate) const fn verifies_jwts(&self) -> bool {
        !self.files.is_empty() || self.verifier.remote.is_some()
    }

    pub(crate) fn is_public(&self, room: &RoomName) -> bool {
        matches_any(&self.public_rooms, "", room.as_str())
    }

    pub(crate) fn public_rooms(&self) -> &[String] {
        &self.public_rooms
    }

    /// The grant of a client without a token, if there are public rooms.
    pub(crate) fn anonymous(&self) -> Option<Grant> {
        let proof = (!self.public_rooms.is_empty()).then_some(Proof::Anonymous)?;
        Some(Grant { subject: None, rights: Arc::default(), expires_at_ms: None, proof })
    }

    /// Validates a token at `now_ms` and returns its grant. Does not check revocations.
    pub(crate) fn check(&self, token: &str, now_ms: u64) -> Result<Grant, Rejection> {
        if let Some(grant) = self.check_static(token) {
            return Ok(grant);
        }
        if token.len() > TOKEN_BYTES {
            return Err(
                format!("token has {} bytes; the limit is {TOKEN_BYTES}", token.len()).into()
            );
        }
        let (claims, key) = self.verifier.verify(token)?;
        let Claims { subject, rights, issued_at_s, expires_at_ms } = self
            .rules
            .check(&claims, now_ms)
            .map_err(|it| Rejection { subject: self.rules.subject(&claims).ok(), ..it })?;
        Ok(Grant {
            subject: Some(subject),
            rights: Arc::new(Permissions::new(rights, self.defaults)),
            expires_at_ms: Some(expires_at_ms),
            proof: Proof::Signed { key, issued_at_s },
        })
    }

    /// The grant of a static token, or `None` for any other token. Cheap, because no signature is
    /// verified.
    pub(crate) fn check_static(&self, token: &str) -> Option<Grant> {
        self.static_grant(sha256(token))
    }

    /// The first 8 hex digits of the SHA-256 of each static token of `subject`. An operator can
    /// find the token's line in `[auth.tokens]` by them.
    pub(crate) fn static_tokens_of(&self, subject: &Subject) -> Vec<String> {
        let own = self.tokens.iter().filter(|(_, (owner, _))| owner == subject);
        let mut names: Vec<_> = own.map(|(digest, _)| HEXLOWER.encode(&digest[..4])).collect();
        names.sort_unstable();
        names
    }

    fn static_grant(&self, digest: Digest) -> Option<Grant> {
        let (subject, rights) = self.tokens.get(&digest)?.clone();
        let proof = Proof::Static(digest);
        Some(Grant { subject: Some(subject), rights, expires_at_ms: None, proof })
    }

    /// Re-evaluates a grant against the current keys and tokens. Returns `None` if its token is no
    /// longer accepted.
    pub(crate) fn renew(&self, grant: &Grant) -> Option<Grant> {
        match &grant.proof {
            Proof::Anonymous => self.anonymous(),
            Proof::OperatorKey => Some(grant.clone()),
            Proof::Static(digest) => {
                self.static_grant(*digest).filter(|renewed| renewed.subject == grant.subject)
            }
            Proof::Signed { key, .. } => self.verifier.trusts(key).then(|| {
                let rights = Permissions::clone(&grant.rights).with_defaults(self.defaults);
                Grant { rights: Arc::new(rights), ..grant.clone() }
            }),
        }
    }
}

fn errors_in(file: &Path, details: Vec<String>) -> Vec<AuthError> {
    details.into_iter().map(|detail| AuthError { file: file.to_owned(), detail }).collect()
}

fn sha256(bytes: impl AsRef<[u8]>) -> Digest {
    let digest = digest::digest(&digest::SHA256, bytes.as_ref());
    digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Formats a value as one short line of JSON for a log message.
fn quoted(value: Option<&serde_json::Value>) -> String {
    let Some(value) = value else { return "missing".to_owned() };
    let text = value.to_string().replace(char::is_control, "\u{fffd}");
    match text.char_indices().nth(QUOTED_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// The start of every warning about a static token.
const TOKENS: &str = "[auth.tokens]";
const QUOTED_CHARS: usize = 200;
