//! Reads a provider's environment variables, and chooses the source of its credentials.
//!
//! Without credentials, `object_store` would ask the machine's metadata service. The client is configured from the
//! same values that are checked here.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use object_store::aws::AmazonS3ConfigKey as S3;
use object_store::azure::AzureConfigKey as Azure;
use object_store::gcp::GoogleConfigKey as Google;

use crate::connection_string::{self, VARIABLE as CONNECTION_STRING};
use crate::error::OpenError;
use crate::location::{BucketUrl, Provider};
use crate::profile::{Profile, Settings};
use crate::rotation::RotatingKey;

/// The settings and credentials for one bucket.
pub(crate) struct Variables {
    /// The non-empty variables of the provider, sorted by name.
    values: Vec<(String, String)>,
    /// The key of an AWS profile, which replaces the library's own sources of credentials.
    pub(crate) profile_key: Option<Arc<RotatingKey>>,
    /// Where the credentials come from, for operators.
    source: String,
    /// Names a source of credentials that is set but not used.
    pub(crate) warning: Option<String>,
}

impl Variables {
    /// Selects and validates the variables for this bucket.
    pub(crate) fn read(
        url: &BucketUrl,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, OpenError> {
        // A value that was read from a file often ends with a newline.
        let trimmed = environment.map(|(name, value)| (name, value.trim().to_owned()));
        let environment: BTreeMap<_, _> = trimmed.filter(|it| !it.1.is_empty()).collect();
        let mut variables = Self::select(url.provider, &environment)?;
        let connection_string =
            environment.get(CONNECTION_STRING).filter(|_| url.provider == Provider::Azure);
        let is_explicit = variables.has_credentials(url.provider);
        // Azure credentials are unusable without an account, which a connection string has.
        let lacks_account = connection_string.is_some()
            && !variables.has_any(&[&[Azure::AccountName], &[Azure::UseEmulator]]);
        // Profiles and connection strings come last, so that they never replace credentials that work without them.
        if (is_explicit || url.allows_instance) && !lacks_account {
            if !is_explicit {
                "the machine's metadata service".clone_into(&mut variables.source);
            }
            let unused = match url.provider {
                Provider::S3 => &["AWS_PROFILE", "AWS_SHARED_CREDENTIALS_FILE"][..],
                Provider::Google => &[],
                Provider::Azure => &[CONNECTION_STRING],
            };
            variables.warning = unused.iter().find(|it| environment.contains_key(**it)).map(|it| {
                format!("archive ignores {it}, because its credentials come from {}; remove one of the two", variables.source)
            });
            return Ok(variables);
        }
        if let Some(text) = connection_string {
            return variables.with_connection_string(text);
        }
        // Half a key in the variables is a mistake, and no reason to act as another identity.
        let may_use_profile = url.provider == Provider::S3
            && !variables.has_any(&[&[S3::AccessKeyId], &[S3::SecretAccessKey]]);
        match may_use_profile.then(|| Profile::select(&environment)).flatten() {
            Some(profile) => variables.with_profile(profile),
            None => Err(no_credentials(url.provider)),
        }
    }

    fn select(
        provider: Provider,
        environment: &BTreeMap<String, String>,
    ) -> Result<Self, OpenError> {
        let is_known = |name: &str| match provider {
            Provider::S3 => name.starts_with("AWS_") && key::<S3>(name).is_some(),
            Provider::Google => name.starts_with("GOOGLE_") && key::<Google>(name).is_some(),
            Provider::Azure => {
                (name.starts_with("AZURE_") || name == "IDENTITY_ENDPOINT")
                    && key::<Azure>(name).is_some()
            }
        };
        let source = "environment variables".to_owned();
        let mut variables = Self { values: Vec::new(), profile_key: None, source, warning: None };
        for (name, value) in environment.iter().filter(|it| is_known(it.0)) {
            variables.add(name, value, name)?;
        }
        Ok(variables)
    }

    fn with_profile(mut self, profile: Profile) -> Result<Self, OpenError> {
        let Settings { key, region, endpoint, source } = profile.read().map_err(OpenError)?;
        if let Some(region) = region.filter(|_| self.region().is_none()) {
            self.add("AWS_REGION", &region, &format!("region of {source}"))?;
        }
        if let Some(endpoint) = endpoint.filter(|_| self.s3_endpoint().is_none()) {
            self.add("AWS_ENDPOINT_URL", &endpoint, &format!("endpoint_url of {source}"))?;
        }
        Ok(Self { profile_key: Some(Arc::new(RotatingKey::new(profile, key))), source, ..self })
    }

    fn with_connection_string(mut self, text: &str) -> Result<Self, OpenError> {
        use Azure::{AccessKey, AccountName, CredentialType, Endpoint, SasKey, UseEmulator};
        let invalid = |error| OpenError(format!("cannot be opened: {CONNECTION_STRING} {error}"));
        let replaced = [AccessKey, AccountName, CredentialType, Endpoint, SasKey, UseEmulator];
        self.values.retain(|it| key::<Azure>(&it.0).is_none_or(|it| !replaced.contains(&it)));
        for (name, value) in connection_string::variables(text).map_err(invalid)? {
            let part = name.trim_start_matches("AZURE_STORAGE_").replace('_', " ").to_lowercase();
            self.add(name, &value, &format!("the {part} in {CONNECTION_STRING}"))?;
        }
        Ok(Self { source: CONNECTION_STRING.to_owned(), ..self })
    }

    /// Validates and adds a variable. An error calls it `origin`.
    fn add(&mut self, name: &str, value: &str, origin: &str) -> Result<(), OpenError> {
        validate(name, value).map_err(|expected| {
            OpenError(format!("cannot be opened: {origin} must be {expected}"))
        })?;
        self.values.push((name.to_owned(), value.to_owned()));
        Ok(())
    }

    /// The endpoint, region or account, and the source of the credentials.
    pub(crate) fn summary(&self, provider: Provider) -> String {
        let parts = match provider {
            Provider::S3 => {
                vec![
                    ("endpoint", self.s3_endpoint()),
                    ("region", self.region().or(Some("us-east-1"))),
                ]
            }
            Provider::Google => Vec::new(),
            Provider::Azure => match self.get(&Azure::Endpoint) {
                None => vec![("account", self.get(&Azure::AccountName))],
                endpoint => vec![("endpoint", endpoint)],
            },
        };
        let parts =
            parts.into_iter().filter_map(|(name, value)| Some(format!("{name} {}, ", value?)));
        format!("{}credentials from {}", parts.collect::<String>(), self.source)
    }

    fn region(&self) -> Option<&str> {
        self.get(&S3::Region).or_else(|| self.get(&S3::DefaultRegion))
    }

    fn s3_endpoint(&self) -> Option<&str> {
        self.get(&S3::S3Endpoint).or_else(|| self.get(&S3::Endpoint))
    }

    /// The value that the library uses, which is the last one if the key has several variables.
    fn get<K: FromStr + PartialEq>(&self, wanted: &K) -> Option<&str> {
        self.settings::<K>().filter(|it| it.0 == *wanted).last().map(|it| it.1)
    }

    /// The values by the library's configuration keys.
    pub(crate) fn settings<K: FromStr>(&self) -> impl Iterator<Item = (K, &str)> {
        self.values.iter().filter_map(|(name, value)| Some((key(name)?, value.as_str())))
    }

    /// Whether the operator chose an endpoint without TLS.
    pub(crate) fn has_plain_endpoint(&self) -> bool {
        self.values.iter().any(|(name, value)| is_endpoint(name) && value.starts_with("http://"))
    }

    /// The values that no error may contain.
    pub(crate) fn secrets(&self) -> Vec<String> {
        let is_secret = |name: &str| {
            ["KEY", "SECRET", "TOKEN", "PROXY_URL"].iter().any(|it| name.contains(it))
                && !name.ends_with("_FILE")
                && !name.ends_with("_KEY_ID")
        };
        self.values.iter().filter(|it| is_secret(&it.0)).map(|it| it.1.clone()).collect()
    }

    /// Mirrors the order in which each builder of `object_store` chooses its source of credentials.
    fn has_credentials(&self, provider: Provider) -> bool {
        match provider {
            Provider::S3 => self.has_any(&[
                &[S3::AccessKeyId, S3::SecretAccessKey],
                &[S3::WebIdentityTokenFile, S3::RoleArn],
            ]),
            Provider::Google => self.has_any(&[
                &[Google::ApplicationCredentials],
                &[Google::ServiceAccount],
                &[Google::ServiceAccountKey],
                &[Google::BearerToken],
            ]),
            Provider::Azure => {
                let is_managed = |it| it == (Azure::CredentialType, "managed_identity");
                !self.settings().any(is_managed)
                    && self.has_any(&[
                        &[Azure::AccessKey],
                        &[Azure::SasKey],
                        &[Azure::Token],
                        &[Azure::ClientId, Azure::AuthorityId, Azure::ClientSecret],
                        &[Azure::ClientId, Azure::AuthorityId, Azure::FederatedTokenFile],
                    ])
            }
        }
    }

    /// Whether all keys of at least one set have a value.
    fn has_any<K: FromStr + PartialEq>(&self, sets: &[&[K]]) -> bool {
        sets.iter().any(|set| set.iter().all(|it| self.get(it).is_some()))
    }
}

fn no_credentials(provider: Provider) -> OpenError {
    let names = match provider {
        Provider::S3 => "either AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY or AWS_PROFILE",
        Provider::Google => "GOOGLE_APPLICATION_CREDENTIALS",
        Provider::Azure => {
            "either AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_CONNECTION_STRING"
        }
    };
    OpenError(format!(
        "has no credentials; set {names}, or append ?credentials=instance to the URL to get them from this \
         machine's metadata service"
    ))
}

fn key<K: FromStr>(name: &str) -> Option<K> {
    name.to_ascii_lowercase().parse().ok()
}

fn is_endpoint(name: &str) -> bool {
    (name.contains("_ENDPOINT") && !name.contains("_USE_")) || name.ends_with("_BASE_URL")
}

/// Refuses values that cannot be part of a URL or header, on which the library would panic while signing a request.
fn validate(name: &str, value: &str) -> Result<(), &'static str> {
    let is_url = || {
        let is_http = |it: http::Uri| matches!(it.scheme_str(), Some("http" | "https"));
        value.parse().is_ok_and(is_http)
            && !value.contains(['@', '?', '#'])
            && reqwest::Url::parse(value).is_ok()
    };
    let is_word = || value.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
    let is_document = name == "GOOGLE_SERVICE_ACCOUNT_KEY" || name.ends_with("_CERTIFICATE");
    let expected = if is_endpoint(name) && !is_url() {
        "a URL such as https://storage.example:9000, without a user name"
    } else if (name.ends_with("_REGION") || name.ends_with("_ACCOUNT_NAME")) && !is_word() {
        "made of letters, digits and hyphens"
    } else if !is_document && value.contains(char::is_control) {
        "a single line"
    } else {
        return Ok(());
    };
    Err(expected)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::location::{Location, Place};

    /// Runs only the check. No client is built, so no request is possible.
    fn read(url: &str, variables: &str) -> Result<String, String> {
        let Location(Place::Bucket(url)) = url.parse().unwrap() else { panic!("not a bucket") };
        let pairs = variables.split(' ').filter_map(|it| it.split_once('='));
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let variables = Variables::read(&url, pairs).map_err(|error| error.0)?;
        Ok(format!(
            "{}; {}",
            variables.summary(url.provider),
            variables.warning.unwrap_or_default()
        ))
    }

    fn check(url: &str, variables: &str) -> Result<(), String> {
        read(url, variables).map(drop)
    }

    #[test]
    fn a_profile_applies_only_if_no_other_source_does() {
        let home = tempfile::tempdir().unwrap();
        let write = |name, text: &str| std::fs::write(home.path().join(name), text).unwrap();
        let key = "aws_access_key_id = a\r\naws_secret_access_key = b\r\n";
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        write(".aws/credentials", &format!("\u{feff}[default]\r\n{key}[p]\r\n{key}"));
        write(".aws/config", "[profile p]\nregion = r\nendpoint_url = http://e");
        write("other", &format!("[default]\n{key}region = r/"));
        let instance = "s3://b?credentials=instance";
        for (url, variables, expected) in [
            ("s3://b", "", "region us-east-1, credentials from the profile \"default\" in /"),
            (
                "s3://b",
                "AWS_PROFILE=p",
                "endpoint http://e, region r, credentials from the profile \"p\"",
            ),
            (
                "s3://b",
                "AWS_PROFILE=p AWS_DEFAULT_REGION=s AWS_ENDPOINT=http://f",
                "endpoint http://f, region s,",
            ),
            (
                "s3://b",
                "AWS_PROFILE=p AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b",
                "region us-east-1, credentials from environment variables; archive ignores AWS_PROFILE",
            ),
            (
                "s3://b",
                "AWS_ROLE_ARN=a AWS_WEB_IDENTITY_TOKEN_FILE=b",
                "region us-east-1, credentials from env",
            ),
            (instance, "AWS_PROFILE=p", "region us-east-1, credentials from the machine's"),
            ("s3://b", "AWS_ACCESS_KEY_ID=a", "has no credentials"),
            ("s3://b", "AWS_PROFILE=q", "cannot use the AWS profile \"q\": [q] in /"),
            (
                "s3://b",
                "AWS_SHARED_CREDENTIALS_FILE=missing",
                "cannot use the AWS profile \"default\": missing cannot",
            ),
            (
                "s3://b",
                "AWS_SHARED_CREDENTIALS_FILE=~/other",
                "cannot be opened: region of the profile",
            ),
            ("gs://b", "AWS_PROFILE=p", "has no credentials"),
        ] {
            let result = read(url, &format!("HOME={} {variables}", home.path().display()));
            let (Ok(text) | Err(text)) = result;
            assert!(text.starts_with(expected), "{variables}: {text}");
        }
    }

    #[test]
    fn a_connection_string_applies_only_if_no_other_source_does() {
        let own = "endpoint https://a.blob.core.windows.net, credentials from AZURE_STORAGE_CONN";
        let instance = "az://b?credentials=instance";
        for (url, variables, expected) in [
            ("az://b", "", own),
            ("az://b", "AZURE_STORAGE_ACCOUNT_NAME=b AZURE_ENDPOINT=https://b", own),
            ("az://b", "AZURE_CLIENT_ID=a AZURE_TENANT_ID=b AZURE_CLIENT_SECRET=c", own),
            (
                "az://b",
                "AZURE_STORAGE_ACCOUNT_NAME=b AZURE_STORAGE_ACCOUNT_KEY=k",
                "account b, credentials from environment variables; archive ignores AZURE_STORAGE_CONN",
            ),
            (instance, "AZURE_STORAGE_ACCOUNT_NAME=b", "account b, credentials from the machine's"),
        ] {
            let variables = format!("{CONNECTION_STRING}=AccountName=a;AccountKey=k {variables}");
            let text = read(url, &variables).unwrap();
            assert!(text.starts_with(expected), "{variables}: {text}");
        }
    }

    #[test]
    fn a_bucket_without_explicit_credentials_is_refused() {
        for (url, variables) in [
            ("s3://b", ""),
            ("s3://b", "AWS_ACCESS_KEY_ID=a"),
            ("s3://b", "AWS_ACCESS_KEY_ID= AWS_SECRET_ACCESS_KEY="),
            ("s3://b", "ACCESS_KEY_ID=a SECRET_ACCESS_KEY=b"),
            ("s3://b", "AWS_ROLE_ARN=a"),
            ("s3://b", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/a"),
            ("gs://b", "AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b"),
            ("az://b", "AZURE_STORAGE_ACCOUNT_NAME=a"),
            ("az://b", "AZURE_CLIENT_ID=a AZURE_TENANT_ID=b"),
            ("az://b", "AZURE_STORAGE_ACCOUNT_KEY=a AZURE_CREDENTIAL_TYPE=managed_identity"),
        ] {
            let error = check(url, variables).unwrap_err();
            assert!(error.starts_with("has no credentials; set "), "{variables}: {error}");
        }
    }

    #[test]
    fn explicit_credentials_or_the_query_pass_the_check() {
        for (url, variables) in [
            ("s3://b", "AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b\n"),
            ("s3://b", "AWS_ROLE_ARN=a AWS_WEB_IDENTITY_TOKEN_FILE=b"),
            ("gs://b", "GOOGLE_APPLICATION_CREDENTIALS=a"),
            ("gs://b", "GOOGLE_SERVICE_ACCOUNT_KEY={\n}"),
            ("az://b", "AZURE_STORAGE_ACCOUNT_KEY=a"),
            ("az://b", "AZURE_CLIENT_ID=a AZURE_TENANT_ID=b AZURE_CLIENT_SECRET=c"),
            ("s3://b?credentials=instance", ""),
        ] {
            assert_eq!(check(url, variables), Ok(()), "{variables}");
        }
    }

    #[test]
    fn a_malformed_value_is_named_but_not_printed() {
        for variable in [
            "AWS_ENDPOINT_URL=hunter2:9000",
            "AWS_ENDPOINT=http://me:hunter2@host",
            "AWS_ENDPOINT_URL_S3=http://hunter2:99999",
            "AWS_REGION=hunter2/",
            "AWS_SESSION_TOKEN=hunter2\nhunter2",
        ] {
            let error = check("s3://b", variable).unwrap_err();
            let name = variable.split('=').next().unwrap();
            assert!(
                error.contains(&format!("{name} must")) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
