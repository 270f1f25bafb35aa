//! Tests of the diagnostics for tokens and the `[auth]` configuration, as shown to clients, in the server log, by
//! `token --explain` and by `check-config`.

use rollcall_tests::server::{CONFIG, Server};
use rollcall_tests::tokens::{Issuer, now};
use serde_json::{Value, json};

use crate::{command, explain, log_in, refusal};

const AUTH: &str = "[auth]\nsecret_file = 'key'\nissuer = 'app'\naudience = ['web', 'ios']\n";
const SECRET: &str = "0123456789abcdef0123456789abcdef";

fn token(claim: &str, value: Value) -> String {
    let mut claims = json!({ "sub": "ann", "exp": now() + 600, "iss": "app", "aud": "web" });
    claims[claim] = value;
    Issuer::with_secret("k1", SECRET.as_bytes()).sign(&claims)
}

#[tokio::test]
async fn a_refusal_names_the_claim_with_its_actual_and_expected_value() {
    let server = Server::with_auth(AUTH, &[("key", SECRET)], &[]);
    for (claim, value, field, reason) in [
        ("exp", json!(5), "exp", "claim `exp` is 5; expected a time after 1"),
        ("exp", json!("5"), "token", r#"claim `exp` is "5"; expected a number"#),
        ("iss", json!("a\nb"), "token", r#"claim `iss` is "a\nb"; expected "app""#),
        ("iss", json!(["app"]), "token", r#"claim `iss` is ["app"]; expected a string"#),
        ("aud", json!(["tv"]), "token", r#"claim `aud` is ["tv"]; expected "web" or "ios""#),
        ("sub", json!(null), "token", "claim `sub` is missing; expected a string"),
        ("sub", json!(1.5), "token", "claim `sub` is 1.5; expected a string"),
        ("iat", json!(now() * 1000), "token", "it looks like milliseconds"),
        ("rollcall", json!({ "room": [] }), "token", "unknown field `room`, expected one of"),
        ("rollcall", json!({ "rooms": ["a/"] }), "token", r#"`rollcall`: "rooms" is ["a/"]"#),
    ] {
        let token = token(claim, value);
        assert_eq!(refusal(&server, &token, "unauthenticated").await["field"], field, "{reason}");
        server.wait_for_log(reason).await;
        let finished = explain(AUTH, SECRET, &token).await;
        assert!(finished.code == Some(1) && finished.stderr.contains(reason), "{finished:?}");
    }
    let unsigned = Issuer::with_secret("k1", b"other").sign(&json!({ "sub": "ann", "exp": 5 }));
    assert_eq!(refusal(&server, &unsigned, "unauthenticated").await["field"], "token");
    assert!(!server.wait_for_log("invalid signature").await.contains(SECRET));
}

#[tokio::test]
async fn a_null_permission_does_not_get_the_permissive_default() {
    let server = Server::with_auth(AUTH, &[("key", SECRET)], &[]);
    let mut client = log_in(&server, &token("rollcall", json!({ "watch": null }))).await;
    client.refused("Subscribe", json!({ "prefix": "team/" }), "forbidden").await;
}

#[tokio::test]
async fn an_expiry_in_milliseconds_is_accepted_with_a_warning() {
    let server = Server::with_auth(AUTH, &[("key", SECRET)], &[]);
    log_in(&server, &token("exp", json!(now() * 1000))).await;
    server.wait_for_log("it looks like milliseconds").await;
    for exp in [json!(now() * 1000), json!(1e300)] {
        let finished = explain(AUTH, SECRET, &token("exp", exp)).await;
        assert!(finished.stdout.contains("it looks like milliseconds"), "{finished:?}");
    }
}

#[tokio::test]
async fn permissive_defaults_are_reported_and_a_reload_withdraws_them() {
    let strict = format!("{AUTH}default_rights = 'none'");
    for (config, warns) in [(AUTH, true), (&strict, false)] {
        let finished = command(config, SECRET, &["check-config"]).await;
        assert_eq!((finished.code, finished.stderr.contains("default_rights")), (Some(0), warns));
    }
    let server = Server::with_auth(AUTH, &[("key", SECRET)], &[]);
    server.wait_for_log("permissive default rights").await;
    let sign = ["token", "ann", "--secret-file=key", "--issuer=app", "--audience=ios"];
    let mut client = log_in(&server, command(AUTH, SECRET, &sign).await.stdout.trim()).await;
    client.call("Subscribe", json!({ "prefix": "team/" })).await;
    server.rewrite(CONFIG, &strict);
    server.reload().await;
    client.expect_close(4004).await;
}
