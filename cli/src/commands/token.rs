//! `rollcall token`: creates and inspects tokens for tests and scripts.

mod auth_table;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use rollcall_io::environment;
use rollcall_server::auth::issue::{self, Judge, SigningKey, SigningSecret, Wish};
use serde_json::Value;

use self::auth_table::AuthTable;
use crate::output;
use crate::output::escape::Escaped;
use crate::output::failure::Failure;
use crate::settings::values::{self, seconds};

/// Create or inspect a token
///
/// Prints a signed token (JWT) for a subject. Use it for development; in production, your
/// application issues its users' tokens. If the --signing-key file does not exist, a key is
/// generated and its public key is added to --keys, the file that `keys` in `[auth]` refers to. If
/// `ROLLCALL_AUTH_SECRET` is set, it replaces the default key, and so does the `secret_file` of an
/// `[auth]` table without `keys`.
/// With --lasting, creates a static token for a service and prints its configuration line. With
/// --explain, prints a token's claims and whether the `[auth]` table of --auth accepts it.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Token {
    /// Issue the token for this subject
    #[arg(value_name = "SUBJECT", value_parser = values::subject)]
    subject: Option<String>,
    /// Expire the token after this many seconds
    #[arg(long, value_name = "SECONDS", default_value = "1h", value_parser = seconds(1..=315_360_000))]
    lifetime_s: u64,
    /// Grant these permissions, as JSON such as `{"rooms": ["general"]}`
    #[arg(long, value_name = "JSON", value_parser = values::rights)]
    rights: Option<String>,
    /// Set the `iss` claim [default: `issuer` in `[auth]`]
    #[arg(long, value_name = "TEXT")]
    issuer: Option<String>,
    /// Set the `aud` claim [default: the first `audience` in `[auth]`]
    #[arg(long, value_name = "TEXT")]
    audience: Option<String>,
    /// Sign with this private key (PEM); generated if the file does not exist
    #[arg(long, value_name = "FILE", default_value = SIGNING_KEY)]
    signing_key: PathBuf,
    /// Add the public key of a generated signing key to this file (JWKS)
    #[arg(long, value_name = "FILE", default_value = "keys.json")]
    keys: PathBuf,
    /// Sign with HS256 and the secret in this file (`secret_file` in `[auth]`) instead of
    /// --signing-key. If each line is a key, the first one signs
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Create a static token that never expires, and print its line for `[auth.tokens]`
    #[arg(long)]
    lasting: bool,
    /// Print this token's claims and check it against `[auth]`
    #[arg(long, value_name = "TOKEN")]
    explain: Option<String>,
    /// Sign and check tokens for the `[auth]` table of this TOML file
    /// [default: the configuration file, if it has that table]
    #[arg(long, value_name = "FILE")]
    auth: Option<PathBuf>,
}

impl Token {
    /// Runs `rollcall token`. `origins` maps each setting that came from an environment variable or
    /// the configuration file to the variable or line that set it.
    pub(crate) async fn run(
        self,
        matches: &ArgMatches,
        origins: &BTreeMap<String, String>,
    ) -> Result<(), Failure> {
        if let Some(token) = &self.explain {
            return explain(token, self.auth.as_deref()).await;
        }
        let Some(subject) = self.subject.as_deref() else {
            return Err(Failure::Usage(
                "missing subject; example: `rollcall token ann`".to_owned(),
            ));
        };
        let rights: Option<Value> =
            self.rights.as_deref().and_then(|it| serde_json::from_str(it).ok());
        let checked = rights.as_ref().map_or(Ok(None), issue::check_rights);
        if let Some(warning) = checked.map_err(|why| Failure::Usage(format!("--rights: {why}")))? {
            output::stderr_line(format_args!("warning: --rights: {warning}"));
        }
        let auth = self.auth.as_deref().map(AuthTable::read).unwrap_or_default();
        if rights.is_none() && !auth.is_permissive {
            output::stderr_line(NO_RIGHTS);
        }

        if self.lasting {
            let (token, digest) = issue::static_token().map_err(|error| failed(&error))?;
            let rights =
                rights.map_or_else(String::new, |it: Value| format!(", rights = {}", toml_of(&it)));
            output::stderr_line(
                "add this line under [auth.tokens] in each server's configuration file:",
            );
            output::stderr_line(format_args!("\"{digest}\" = {{ sub = {subject:?}{rights} }}"));
            return output::line(token);
        }
        let request = Wish {
            subject,
            seconds: self.lifetime_s,
            issuer: self.issuer.as_deref().or(auth.issuer.as_deref()),
            audience: self.audience.as_deref().or(auth.audience.as_deref()),
            rights: rights.as_ref(),
        };
        let is_flag = |key| matches.value_source(key) == Some(ValueSource::CommandLine);
        let is_set = |key| is_flag(key) || origins.contains_key(key);
        let has_chosen_key = self.signing_key != Path::new(SIGNING_KEY) || is_flag("signing_key");
        let of_environment = || secret_of_environment().filter(|_| !has_chosen_key);
        let of_table = || auth.only_secret().filter(|_| !is_set("signing_key") && !is_set("keys"));
        let token = match &self.secret_file.clone().or_else(of_environment).or_else(of_table) {
            Some(file) => sign_with_secret(file, &request)?,
            None if is_set("signing_key") || is_set("keys") => self.sign_with_key(&request)?,
            None => {
                self.refuse_second_key(&auth)?;
                self.sign_with_key(&request)?
            }
        };
        if let Some(warning) = auth.warning(&token, &request) {
            output::stderr_line(format_args!("warning: {}", Escaped::new(&warning)));
        }
        output::line(token)
    }

    /// Refuses to generate a signing key if the `[auth]` table reads its public keys from another
    /// file than `--keys`. The server would never see the new public key.
    fn refuse_second_key(&self, auth: &AuthTable) -> Result<(), Failure> {
        if self.signing_key.exists() {
            return Ok(());
        }
        let Some(keys) = auth.other_keys(&self.keys) else { return Ok(()) };

        Err(Failure::Refused(format!(
            "there is no {SIGNING_KEY} here, and the server reads its keys from {}; run this \
             command in the directory of the signing key, or name that key with --signing-key. \
             To generate another key, name the server's file with --keys",
            keys.display()
        )))
    }

    fn sign_with_key(&self, request: &Wish<'_>) -> Result<String, Failure> {
        let file = &self.signing_key;
        super::signals::defer()?;
        let (key, created) = SigningKey::open(file).map_err(|error| of_file(file, &error))?;
        if created {
            output::stderr_line(format_args!(
                "created {}; keep it secret, because it can sign tokens for any user",
                file.display()
            ));
            key.publish(&self.keys).map_err(|error| of_file(&self.keys, &error))?;
            let keys = self.keys.display();
            output::stderr_line(format_args!(
                "added the public key to {keys}; in [auth], set keys = \"{keys}\""
            ));
        }
        key.sign(request).map_err(|error| failed(&error))
    }
}

fn sign_with_secret(file: &Path, request: &Wish<'_>) -> Result<String, Failure> {
    let secret = SigningSecret::open(file).map_err(|error| of_file(file, &error))?;
    if let Some(warning) = secret.warning() {
        output::stderr_line(format_args!("warning: {}: {warning}", file.display()));
    }
    secret.sign(request).map_err(|error| failed(&error))
}

/// The secret with which a server in this environment verifies tokens, as a path.
fn secret_of_environment() -> Option<PathBuf> {
    let value = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let mut contents = ["ROLLCALL_AUTH_SECRET", "ROLLCALL_AUTH_SECRET_CONTENT"].into_iter();
    let content = contents.find(|name| value(name).is_some()).map(environment::path);
    content.map(PathBuf::from).or_else(|| value("ROLLCALL_AUTH_SECRET_FILE").map(PathBuf::from))
}

async fn explain(token: &str, auth: Option<&Path>) -> Result<(), Failure> {
    match issue::claims(token) {
        Some(claims) => {
            output::line(Escaped::new(&claims.to_string()))?;
            issue::check_time_units(&claims).map_err(|cause| not_accepted(&cause))?;
            output::line(expiry(claims["exp"].as_f64()))?;
        }
        None => output::line("not a JWT")?,
    }
    let Some(auth) = auth else { return Ok(()) };
    let verifier = Judge::open(auth).map_err(|error| Failure::Usage(error.to_string()))?;
    if let Err(error) = verifier.fetch_keys().await {
        output::stderr_line(format_args!("warning: {error}"));
    }
    let grant = verifier.judge(token).map_err(|cause| not_accepted(&cause))?;
    output::line(format_args!("accepted: {}", Escaped::new(&grant)))
}

fn not_accepted(cause: &str) -> Failure {
    Failure::Refused(format!("not accepted: {cause}"))
}

fn expiry(exp: Option<f64>) -> String {
    let Some(exp) = exp else {
        return "the required `exp` claim is missing or not a number".to_owned();
    };
    let left = exp - UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
    if left > 0.0 {
        format!("expires in {} s", left as u64)
    } else {
        format!("expired {} s ago", -left as u64)
    }
}

fn of_file(file: &Path, error: &dyn std::fmt::Display) -> Failure {
    Failure::Refused(format!("{}: {error}", file.display()))
}

fn failed(error: &dyn std::fmt::Display) -> Failure {
    Failure::Refused(format!("cannot create a token: {error}"))
}

/// Formats permissions as a TOML inline table.
fn toml_of(rights: &Value) -> String {
    if let Some(tables) = rights.as_array().filter(|it| it.iter().any(Value::is_object)) {
        return format!("[{}]", tables.iter().map(toml_of).collect::<Vec<_>>().join(", "));
    }
    let Some(members) = rights.as_object() else {
        // TOML has no null.
        return if rights.is_null() { "[]".to_owned() } else { rights.to_string() };
    };
    let member = |(name, value): (&String, &Value)| {
        let is_bare =
            !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphabetic() || it == b'_');
        let name = if is_bare { name.clone() } else { Value::from(name.as_str()).to_string() };
        format!("{name} = {}", toml_of(value))
    };
    let members: Vec<_> = members.iter().map(member).collect();
    format!("{{ {} }}", members.join(", "))
}

const NO_RIGHTS: &str = r#"note: without --rights, the token can read only its notifications and public rooms
  to chat in a room:          --rights '{"rooms": ["general"]}'
  to use the user directory:  --rights '{"register": ["{sub}"], "look_up": ["*"]}'"#;
const SIGNING_KEY: &str = "signing-key.pem";
const EXAMPLES: &str = "\
EXAMPLES
  Let ann chat in the room general for one hour (generates keys on first use):
    rollcall token ann --rights '{\"rooms\": [\"general\"]}'

  Let ann register her name and look up other users:
    export ROLLCALL_TOKEN=$(rollcall token ann --rights '{\"register\": [\"{sub}\"], \"look_up\": [\"*\"]}')
    rollcall connect ann 203.0.113.7 4711

  Create a static admin token, valid until it is removed from the configuration:
    rollcall token ops --lasting --rights '{\"watch\": [\"*\"], \"look_up\": [\"*\"], \"admin\": true}'

  Find out why a token is rejected:
    rollcall token --config rollcall.toml --explain eyJ0…";
