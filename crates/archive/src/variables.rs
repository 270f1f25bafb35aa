//! Reads a provider's environment variables, and checks that they contain credentials.
//!
//! Without credentials, `object_store` would ask the machine's metadata service. The client is configured from the
//! same values that are checked here.

use std::str::FromStr;

use object_store::aws::AmazonS3ConfigKey as S3;
use object_store::azure::AzureConfigKey as Azure;
use object_store::gcp::GoogleConfigKey as Google;

use crate::error::OpenError;
use crate::location::{BucketUrl, Provider};

/// The non-empty variables of one provider, sorted by name.
pub(crate) struct Variables(Vec<(String, String)>);

impl Variables {
    /// Selects and validates the variables for this bucket.
    pub(crate) fn read(
        url: &BucketUrl,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, OpenError> {
        let is_known = |name: &str| match url.provider {
            Provider::S3 => name.starts_with("AWS_") && key::<S3>(name).is_some(),
            Provider::Google => name.starts_with("GOOGLE_") && key::<Google>(name).is_some(),
            Provider::Azure => {
                (name.starts_with("AZURE_") || name == "IDENTITY_ENDPOINT")
                    && key::<Azure>(name).is_some()
            }
        };
        // A value that was read from a file often ends with a newline.
        let trimmed = environment.map(|(name, value)| (name, value.trim().to_owned()));
        let mut all: Vec<_> = trimmed.filter(|it| is_known(&it.0) && !it.1.is_empty()).collect();
        all.sort();
        all.iter().try_for_each(|(name, value)| validate(name, value))?;
        let variables = Self(all);
        if url.allows_instance || variables.has_credentials(url.provider) {
            return Ok(variables);
        }
        let names = match url.provider {
            Provider::S3 => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            Provider::Google => "GOOGLE_APPLICATION_CREDENTIALS",
            Provider::Azure => "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
        };
        Err(OpenError(format!(
            "has no credentials; set {names}, or append ?credentials=instance to the URL to get them from this \
             machine's metadata service"
        )))
    }

    /// The values by the library's configuration keys.
    pub(crate) fn settings<K: FromStr>(&self) -> impl Iterator<Item = (K, &str)> {
        self.0.iter().filter_map(|(name, value)| Some((key(name)?, value.as_str())))
    }

    /// Whether the operator chose an endpoint without TLS.
    pub(crate) fn has_plain_endpoint(&self) -> bool {
        self.0.iter().any(|(name, value)| is_endpoint(name) && value.starts_with("http://"))
    }

    /// The values that no error may contain.
    pub(crate) fn secrets(&self) -> Vec<String> {
        let is_secret = |name: &str| {
            ["KEY", "SECRET", "TOKEN", "PROXY_URL"].iter().any(|it| name.contains(it))
                && !name.ends_with("_FILE")
                && !name.ends_with("_KEY_ID")
        };
        self.0.iter().filter(|it| is_secret(&it.0)).map(|it| it.1.clone()).collect()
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
        let has = |wanted: &K| self.settings::<K>().any(|(key, _)| key == *wanted);
        sets.iter().any(|set| set.iter().all(has))
    }
}

fn key<K: FromStr>(name: &str) -> Option<K> {
    name.to_ascii_lowercase().parse().ok()
}

fn is_endpoint(name: &str) -> bool {
    (name.contains("_ENDPOINT") && !name.contains("_USE_")) || name.ends_with("_BASE_URL")
}

/// Refuses values that cannot be part of a URL or header, on which the library would panic while signing a request.
fn validate(name: &str, value: &str) -> Result<(), OpenError> {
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
    Err(OpenError(format!("cannot be opened: {name} must be {expected}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::location::{Location, Place};

    /// Runs only the check. No client is built, so no request is possible.
    fn check(url: &str, variables: &str) -> Result<(), String> {
        let Location(Place::Bucket(url)) = url.parse().unwrap() else { panic!("not a bucket") };
        let pairs = variables.split(' ').filter_map(|it| it.split_once('='));
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Variables::read(&url, pairs).map(drop).map_err(|error| error.0)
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
