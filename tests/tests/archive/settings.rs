//! Locations that cannot work are refused. Buckets are checked only with `check-config`, which sends no request.

use rollcall_tests::{
    command::{Finished, run_with},
    server::new_directory,
};

async fn check_config(config: &str, variables: &[(&str, &str)]) -> Finished {
    let directory = new_directory();
    std::fs::write(directory.path().join("c.toml"), config).unwrap();
    run_with(&["check-config", "c.toml"], variables, directory.path()).await
}

#[track_caller]
fn assert_refused(finished: &Finished, expected: &str) {
    let Finished { code, stderr, .. } = finished;
    assert!(*code == Some(2) && stderr.contains(expected), "{code:?}: {stderr}");
    assert!(!stderr.contains("hunter2"), "{stderr}");
}

#[tokio::test]
async fn a_bucket_needs_explicit_credentials() {
    for scheme in ["s3", "gs", "az"] {
        let refused = check_config(&format!("archive = '{scheme}://bucket'"), &[]).await;
        assert_refused(&refused, "c.toml:1: archive has no credentials");
    }
    let s3 = [("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")];
    let azure = [("AZURE_STORAGE_ACCOUNT_NAME", "a"), ("AZURE_STORAGE_ACCOUNT_KEY", "YQ==")];
    for (scheme, variables) in
        [("s3", &s3[..]), ("az", &azure), ("gs", &[("GOOGLE_BEARER_TOKEN", "a")])]
    {
        let accepted = check_config(&format!("archive = '{scheme}://bucket'"), variables).await;
        assert_eq!(accepted.code, Some(0), "{}", accepted.stderr);
    }
}

#[tokio::test]
async fn a_misplaced_secret_is_not_printed() {
    for url in ["s3://me:hunter2@bucket", "az://container?sig=hunter2"] {
        assert_refused(&check_config(&format!("archive = '{url}'"), &[]).await, "no user name");
        assert_refused(&check_config("", &[("ROLLCALL_ARCHIVE", url)]).await, "no user name");
        let directory = new_directory();
        let arguments = ["check-config", "--archive", url];
        assert_refused(&run_with(&arguments, &[], directory.path()).await, "no user name");
    }
    let key = [("GOOGLE_APPLICATION_CREDENTIALS", r#"{"private_key": "hunter2"}"#)];
    assert_refused(&check_config("archive = 'gs://bucket'", &key).await, "JSON key");
}
