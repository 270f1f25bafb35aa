//! Brokers that need TLS before their greeting, or a `.creds` file.

use std::fs;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use nkeys::KeyPair;
use rollcall_tests::{
    command::run_with, etcd::Etcd, nats::Nats, server::new_directory, tls::Tls, wire::Client,
};
use serde_json::{Value, json};

use super::{gateways, listen, start};

#[tokio::test]
async fn tls_first_works_and_a_mismatch_names_the_setting() {
    let (etcd, nats, folder) = (Etcd::start(1).await, Nats::start().await, new_directory());
    let (proxy, ca) = (Tls::before(nats.process.address()).await, folder.path().join("ca.pem"));
    fs::write(&ca, proxy.certificate()).unwrap();
    let (url, ca) =
        (format!("--broker=tls://{}", proxy.address()), format!("--broker-ca={}", ca.display()));
    let without = start(&etcd.address("without"), &[&url, &ca]).await;
    let needless =
        start(&etcd.address("needless"), &[&nats.flag(), &ca, "--broker-tls-first"]).await;
    let [one, two] = gateways(&etcd.address("it"), &[&url, &ca, "--broker-tls-first"]).await;
    listen(&mut Client::new(&one).await, &two, "r").await;
    without.wait_for_log("set broker_tls_first").await;
    needless.wait_for_log("remove broker_tls_first").await;
}

#[tokio::test]
async fn a_creds_file_is_read_for_each_connection_and_never_logged() {
    let (operator, account) = (KeyPair::new_operator(), KeyPair::new_account());
    let limits = json!({ "subs": -1, "data": -1, "payload": -1, "conn": -1, "wildcards": true });
    let nats = Nats::with_config(&format!(
        "operator: {:?}\nresolver: MEMORY\nresolver_preload: {{ {}: {:?} }}\nauthorization {{ timeout: 30 }}",
        jwt(&operator, &operator, &json!({ "type": "operator", "version": 2 })),
        account.public_key(),
        jwt(&operator, &account, &json!({ "type": "account", "version": 2, "limits": limits })),
    ))
    .await;
    let (etcd, folder) = (Etcd::start(1).await, new_directory());
    let file = folder.path().join("user.creds");
    fs::write(&file, user(&KeyPair::new_account()).0).unwrap();
    let flags = [
        &nats.flag(),
        &format!("--broker-creds={}", file.display()),
        "--log-level=info,async_nats=trace",
    ];
    let (one, two) =
        (start(&etcd.address("it"), &flags).await, start(&etcd.address("it"), &flags).await);
    one.wait_for_log("authorization violation").await;
    let (creds, token, seed) = user(&account);
    fs::write(&file, format!("\u{feff}{}", creds.trim().replace('\n', " \r\n"))).unwrap();
    listen(&mut Client::new(&one).await, &two, "r").await;
    assert!(!one.log().contains(&token) && !one.log().contains(&seed));
}

#[tokio::test]
async fn check_config_explains_unusable_creds_without_quoting_them() {
    let (creds, token, seed) = user(&KeyPair::new_account());
    let folder = new_directory();
    let damaged =
        format!("{}{}{}", &seed[..10], if &seed[10..11] == "A" { "B" } else { "A" }, &seed[11..]);
    let wrapped = format!("{}\n{}", &token[..token.len() - 9], &token[token.len() - 9..]);
    for (flag, content, expected) in [
        ("env:CREDS", creds.replace('\n', " "), ""),
        ("env:CREDS", creds.replace('\n', "\\n"), ""),
        ("env:CREDS", creds.repeat(2), "one user JWT without line breaks in it, but found 2"),
        (
            "env:CREDS",
            creds.replace(&token, &wrapped),
            "one user JWT without line breaks in it, but found 0",
        ),
        ("env:CREDS", token.clone(), "one user NKey seed"),
        ("env:CREDS", creds.replace(&seed, &damaged), "seed is damaged"),
        (&creds, String::new(), "broker_creds must be the path of a file"),
        (&seed, String::new(), "broker_creds must be the path of a file"),
    ] {
        let text = format!(
            "unordered_transient = true\n[gateway]\nstore = 'etcd://127.0.0.1:1'\nbroker_creds = {flag:?}"
        );
        fs::write(folder.path().join("it.toml"), text).unwrap();
        let variables = [("ROLLCALL_BROKER", "nats://127.0.0.1:1"), ("CREDS", &content)];
        let done = run_with(&["check-config", "it.toml"], &variables, folder.path()).await;
        assert_eq!(done.code, Some(if expected.is_empty() { 0 } else { 2 }), "{done:?}");
        assert!(done.stderr.contains(expected) && !done.stderr.contains(&seed[11..]), "{done:?}");
    }
}

/// The `.creds` file of a new user, its JWT and its seed.
fn user(account: &KeyPair) -> (String, String, String) {
    let user = KeyPair::new_user();
    let claims = json!({ "type": "user", "version": 2, "subs": -1, "data": -1, "payload": -1 });
    let (token, seed) = (jwt(account, &user, &claims), user.seed().unwrap());
    let file = format!(
        "-----BEGIN NATS USER JWT-----\n{token}\n------END NATS USER JWT------\n\n*** IMPORTANT ***\n\n\
         -----BEGIN USER NKEY SEED-----\n{seed}\n------END USER NKEY SEED------\n"
    );
    (file, token, seed)
}

fn jwt(issuer: &KeyPair, subject: &KeyPair, nats: &Value) -> String {
    let header = json!({ "typ": "JWT", "alg": "ed25519-nkey" });
    let claims =
        json!({ "iss": issuer.public_key(), "sub": subject.public_key(), "iat": 1, "nats": nats });
    let signed = [header, claims].map(|it| URL_SAFE_NO_PAD.encode(it.to_string())).join(".");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(issuer.sign(signed.as_bytes()).unwrap()))
}
