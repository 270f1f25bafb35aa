//! Reads the access key, region and endpoint of one profile in the shared AWS `credentials` and `config` files.
//!
//! It runs no program and assumes no role. Errors name files, lines and keys, but never a value.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use object_store::aws::AwsCredential;

/// The name of a profile and the files that may define it.
#[derive(Debug)]
pub(crate) struct Profile {
    name: String,
    credentials: File,
    config: File,
}

#[derive(Debug)]
struct File {
    /// `None` if neither its variable nor `HOME` is set.
    path: Option<PathBuf>,
    is_default: bool,
}

/// The contents of a profile.
pub(crate) struct Settings {
    pub(crate) key: AwsCredential,
    pub(crate) region: Option<String>,
    pub(crate) endpoint: Option<String>,
    /// The profile's name and the file with the key, for operators.
    pub(crate) source: String,
}

/// The values of a section by lowercase key. A nested key is `parent.key`.
type Section = BTreeMap<String, String>;

impl Profile {
    /// The profile that the variables select. `None` if they name none and the default files do not exist.
    pub(crate) fn select(environment: &BTreeMap<String, String>) -> Option<Self> {
        let in_home = |rest: &str| environment.get("HOME").map(|it| Path::new(it).join(rest));
        let file = |variable: &str, default: &str| {
            let given = environment.get(variable);
            let expand =
                |it: &String| it.strip_prefix("~/").and_then(in_home).unwrap_or_else(|| it.into());
            File {
                path: given.map(expand).or_else(|| in_home(default)),
                is_default: given.is_none(),
            }
        };
        let credentials = file("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials");
        let config = file("AWS_CONFIG_FILE", ".aws/config");
        let name = environment.get("AWS_PROFILE");
        let is_present = |it: &File| !it.is_default || it.path.as_deref().is_some_and(Path::exists);
        (name.is_some() || is_present(&credentials) || is_present(&config)).then(|| Self {
            name: name.map_or("default", String::as_str).to_owned(),
            credentials,
            config,
        })
    }

    /// Reads the files. The error continues a sentence that starts with the setting's name.
    pub(crate) fn read(&self) -> Result<Settings, String> {
        let texts = self.credentials.text().and_then(|it| Ok((it, self.config.text()?)));
        let settings = texts.and_then(|(credentials, config)| self.parse(&credentials, &config));
        settings.map_err(|cause| format!("cannot use the AWS profile {:?}: {cause}", self.name))
    }

    fn parse(&self, credentials: &str, config: &str) -> Result<Settings, String> {
        let (name, prefixed) = (self.name.as_str(), format!("profile {}", self.name));
        let own = self.credentials.section(credentials, name)?;
        let mut shared = self.config.section(config, &prefixed)?;
        if name == "default" && shared.is_empty() {
            shared = self.config.section(config, name)?;
        }
        let get = |key: &str| own.get(key).or_else(|| shared.get(key));
        let (keys, file) = if shared.contains_key(KEY_ID) && !own.contains_key(KEY_ID) {
            (&shared, &self.config)
        } else {
            (&own, &self.credentials)
        };
        // A key beside `role_arn` only serves to assume that role, and may belong to another account.
        let is_needed = |it: &&&str| **it == "role_arn" || !keys.contains_key(KEY_ID);
        if let Some(key) = UNSUPPORTED.iter().filter(is_needed).find(|it| get(it).is_some()) {
            return Err(format!(
                "{key} is not supported; use a profile with {KEY_ID} and {SECRET}"
            ));
        }
        let key = access_key(keys).map_err(|it| format!("[{name}] in {file} {it}"))?;
        let services =
            get("services").map(|it| self.config.section(config, &format!("services {it}")));
        let services = services.transpose()?.unwrap_or_default();
        let endpoint = services.get(S3_ENDPOINT).or_else(|| get(S3_ENDPOINT));
        Ok(Settings {
            key,
            region: get("region").cloned(),
            endpoint: endpoint.or_else(|| get("endpoint_url")).cloned(),
            source: format!("the profile {name:?} in {file}"),
        })
    }
}

impl File {
    fn text(&self) -> Result<String, String> {
        let Some(path) = &self.path else { return Ok(String::new()) };
        rollcall_config_files::read_text(path).or_else(|error| {
            // A service is often barred from its home directory.
            let is_absent = error.kind() == ErrorKind::NotFound || !path.exists();
            if self.is_default && is_absent {
                return Ok(String::new());
            }
            Err(format!("{self} cannot be read: {error}"))
        })
    }

    fn section(&self, text: &str, name: &str) -> Result<Section, String> {
        section(text, name).map_err(|(line, error)| format!("{self}:{line}: {error}"))
    }
}

impl std::fmt::Display for File {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.path.as_deref().map(Path::to_string_lossy) {
            // The variable holds the file's content by mistake.
            Some(path) if path.contains('\n') || path.to_lowercase().contains(SECRET) => {
                f.write_str("the path, which looks like a file's content,")
            }
            Some(path) => f.write_str(&path),
            None => f.write_str("AWS_SHARED_CREDENTIALS_FILE, which is not set,"),
        }
    }
}

fn access_key(section: &Section) -> Result<AwsCredential, String> {
    if section.is_empty() {
        return Err("is missing or empty; add it, or set AWS_PROFILE to another profile".to_owned());
    }
    let get = |key: &str| match section.get(key) {
        // The library would panic on a value that is not a valid header.
        Some(value) if !value.bytes().all(|it| it == b' ' || it.is_ascii_graphic()) => Err(
            format!("has a character in {key} that is not printable ASCII; copy the value again"),
        ),
        value => Ok(value.cloned()),
    };
    let required = |key: &str| get(key)?.ok_or_else(|| format!("has no {key}; add it"));
    let (key_id, secret_key) = (required(KEY_ID)?, required(SECRET)?);
    Ok(AwsCredential { key_id, secret_key, token: get("aws_session_token")? })
}

/// Merges the sections of this name; the last value of a key wins. The error has a line number.
fn section(text: &str, name: &str) -> Result<Section, (usize, &'static str)> {
    let (mut values, mut is_inside) = (Section::new(), false);
    // The key without a value under which more deeply indented keys are nested, and its indentation.
    let mut parent: Option<(String, usize)> = None;
    for (number, line) in (1..).zip(text.lines()) {
        let (indent, line) = (line.len() - line.trim_start().len(), without_comment(line));
        if let Some(header) = line.strip_prefix('[') {
            let (header, _) = header.split_once(']').ok_or((number, "the header lacks its ]"))?;
            is_inside = header.split_whitespace().map(unquote).eq(name.split_whitespace());
            parent = None;
        } else if is_inside && !line.is_empty() {
            let is_key = |it: &str| {
                it.trim().bytes().all(|it| it.is_ascii_alphanumeric() || b"_-.".contains(&it))
            };
            let pair = line.split_once(['=', ':']).filter(|it| is_key(it.0));
            let (key, value) = pair.ok_or((number, "expected `key = value` on one line"))?;
            let (key, value) = (key.trim().to_ascii_lowercase(), unquote(value.trim()));
            parent = parent.filter(|it| indent > it.1);
            let key = parent.as_ref().map_or_else(|| key.clone(), |it| format!("{}.{key}", it.0));
            if value.is_empty() {
                values.remove(&key);
                parent = parent.or(Some((key, indent)));
            } else {
                values.insert(key, value.to_owned());
            }
        }
    }
    Ok(values)
}

/// A comment starts at the beginning of a line or after white space, because a secret may contain `#` and `;`.
fn without_comment(line: &str) -> &str {
    let is_start = |at: &usize| line[..*at].chars().next_back().is_none_or(char::is_whitespace);
    line[..line.match_indices(['#', ';']).map(|it| it.0).find(is_start).unwrap_or(line.len())]
        .trim()
}

/// Removes one pair of quotes around a value.
pub(crate) fn unquote(text: &str) -> &str {
    ['"', '\''].iter().find_map(|it| text.strip_prefix(*it)?.strip_suffix(*it)).unwrap_or(text)
}

const KEY_ID: &str = "aws_access_key_id";
const SECRET: &str = "aws_secret_access_key";
const S3_ENDPOINT: &str = "s3.endpoint_url";
/// The keys that select another source of credentials.
const UNSUPPORTED: [&str; 5] =
    ["role_arn", "credential_process", "sso_session", "sso_start_url", "login_session"];

#[cfg(test)]
mod tests {
    use super::*;

    /// The key, token, region and endpoint that the two files give the profile.
    fn parse(name: &str, credentials: &str, config: &str) -> Result<String, String> {
        let file = |path: &str| File { path: Some(path.into()), is_default: true };
        let profile = Profile { name: name.to_owned(), credentials: file("c"), config: file("f") };
        let Settings { key, region, endpoint, .. } = profile.parse(credentials, config)?;
        let values = [Some(key.key_id), Some(key.secret_key), key.token, region, endpoint];
        Ok(values.into_iter().flatten().collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn spellings_of_a_credentials_file_give_the_same_key() {
        for text in [
            "[p]\naws_access_key_id=a\naws_secret_access_key=b#;=",
            "# c\n[ p ]; c\n\n; c\nAWS_ACCESS_KEY_ID = a # c\nAWS_SECRET_ACCESS_KEY\t= b#;= ; c\n",
            "[p]\n  aws_access_key_id: \"a\"\n  aws_secret_access_key = 'b#;='\n  aws_session_token =",
            "[p]\naws_access_key_id=x\naws_secret_access_key=b#;=\n[p]\naws_access_key_id=a",
            "[default]\naws_session_token=x\n?\n[p]\ns3 =\n  region = x\naws_access_key_id=a\n\
             aws_secret_access_key=b#;=\n[p2]\naws_access_key_id=x",
        ] {
            assert_eq!(parse("p", text, "").as_deref(), Ok("a b#;="), "{text}");
        }
    }

    #[test]
    fn the_config_file_adds_what_the_credentials_file_lacks() {
        let key = "aws_access_key_id=a\naws_secret_access_key=b\n";
        let own = format!("[p]\n{key}[default]\n{key}region=own");
        let services = "[profile p]\nendpoint_url=x\nservices=s\n[services s]\nsqs=\n endpoint_url=x\ns3=\n endpoint_url=e";
        for (name, config, expected) in [
            ("p", "[default]\nregion=x\n[p]\nregion=x\n[profile  p]\nregion=r", "a b r"),
            ("p", "[profile p]\naws_access_key_id=x\naws_session_token=x\nsso_session=x", "a b"),
            ("p", services, "a b e"),
            ("default", "[default]\nregion=x\nendpoint_url=http://e:1", "a b own http://e:1"),
            ("q", format!("[profile q]\n{key}aws_session_token=t").as_str(), "a b t"),
        ] {
            assert_eq!(parse(name, &own, config).as_deref(), Ok(expected), "{config}");
        }
    }

    #[test]
    fn an_unusable_profile_is_explained_without_its_values() {
        let key = "[p]\naws_access_key_id=hunter2\naws_secret_access_key=hunter2\n";
        for (credentials, config, expected) in [
            ("[P]\naws_access_key_id=hunter2", "", "[p] in c is missing or empty"),
            ("[p]\naws_access_key_id=hunter2", "", "has no aws_secret_access_key"),
            (format!("{key}hunter2").as_str(), "", "c:4: expected `key = value`"),
            (format!("{key}[other\naws_access_key_id=x").as_str(), "", "c:4: the header"),
            (format!("{key}aws_session_token=“hunter2”").as_str(), "", "not printable ASCII"),
            (key, "[profile p]\nrole_arn=hunter2", "role_arn is not supported"),
            ("", "[profile p]\ncredential_process=hunter2", "credential_process is not supported"),
        ] {
            let error = parse("p", credentials, config).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }
}
