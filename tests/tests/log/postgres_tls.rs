//! The `sslmode` values, and certificates created with `openssl` in the ways that PostgreSQL's manual describes.

use std::{fs, process::Command};

use rollcall_tests::postgres::give_to_nobody;

use crate::database::Database;

const REJECTED: Result<(), &str> = Err("pg_hba.conf");
const UNTRUSTED: Result<(), &str> = Err("not trusted");
const WRONG_NAME: Result<(), &str> = Err("host name that the certificate lists");

#[tokio::test]
async fn each_sslmode_has_the_meaning_it_has_in_libpq() {
    let database = Database::start().await;
    self_sign(&database, "other", "other", EC);
    for (user, query, expected) in [
        ("plain", "sslmode=disable", Ok(())),
        ("encrypted", "sslmode=disable", REJECTED),
        ("plain", "sslmode=allow", Ok(())),
        ("encrypted", "sslmode=allow", Ok(())),
        ("plain", "", Ok(())),
        ("encrypted", "", Ok(())),
        ("plain", "sslmode=require", REJECTED),
        ("encrypted", "sslmode=require", Ok(())),
        ("encrypted", "sslmode=require&sslrootcert=other.crt", UNTRUSTED),
        ("encrypted", "sslmode=verify-ca", Err("name a CA file")),
        ("encrypted", "sslmode=verify-full", UNTRUSTED),
        ("encrypted", "sslmode=verify-full&sslrootcert=cert.pem", Ok(())),
        ("encrypted", "sslrootcert=system", UNTRUSTED),
        ("plain", "sslmode=disable --store-ca=cert.pem", Err("require TLS")),
    ] {
        database.check(&database.url(user, query), &[], expected).await;
    }
    database.check(&database.url("plain", ""), &[("PGSSLMODE", "require")], REJECTED).await;
    // A CA file means verified TLS, whatever the environment says.
    for (user, ca, expected) in [
        ("encrypted", "cert.pem", Ok(())),
        ("plain", "cert.pem", REJECTED),
        ("rollcall", "other.crt", UNTRUSTED),
    ] {
        let arguments = format!("{} --log-user={user} --log-ca={ca}", database.server.database());
        database.check(&arguments, &[("PGSSLMODE", "disable")], expected).await;
    }
}

#[tokio::test]
async fn a_self_signed_certificate_with_only_a_common_name() {
    let mut database = Database::start().await;
    self_sign(&database, "server", HOST, "rsa:2048");
    self_sign(&database, "namesake", HOST, EC);
    serve(&mut database, &["server"]).await;
    verify(&database, HOST, "full", "server", Ok(())).await;
    verify(&database, HOST, "full", "namesake", Err("invalid peer certificate")).await;
    verify(&database, "127.0.0.1", "full", "server", WRONG_NAME).await;
    verify(&database, "127.0.0.1", "ca", "server", Ok(())).await;
}

#[tokio::test]
async fn certificates_without_extensions_signed_by_a_ca() {
    let mut database = Database::start().await;
    self_sign(&database, "root", "root", "rsa:2048");
    self_sign(&database, "namesake", "root", "rsa:2048");
    issue(&database, "client", "certified", "root", "");
    issue(&database, "server", HOST, "root", "");
    let root = database.path().join("root.crt");
    give_to_nobody(&root);
    database.server.execute(&format!("ALTER SYSTEM SET ssl_ca_file = '{}'", root.display()));
    serve(&mut database, &["server"]).await;
    verify(&database, HOST, "full", "root", Ok(())).await;
    verify(&database, HOST, "full", "namesake", UNTRUSTED).await;
    verify(&database, "127.0.0.1", "full", "root", WRONG_NAME).await;
    for (key, expected) in [("client", Ok(())), ("server", Err("does not match"))] {
        let url = database.url("certified", &format!("sslcert=client.crt&sslkey={key}.key"));
        database.check(&url, &[], expected).await;
    }

    database.server.execute("ALTER SYSTEM SET ssl_max_protocol_version = 'TLSv1.2'");
    let ca = "basicConstraints=critical,CA:TRUE";
    let constrained = format!("{ca}\nnameConstraints=permitted;DNS:other.invalid");
    for (of_issuer, of_server, expected) in [
        (ca, "", Ok(())),
        (ca, "basicConstraints=CA:FALSE", Ok(())),
        (ca, "subjectAltName=DNS:other.invalid", WRONG_NAME),
        ("", "", UNTRUSTED),
        ("basicConstraints=CA:FALSE", "", UNTRUSTED),
        (&constrained, "", Err("invalid peer certificate")),
        (&constrained, "basicConstraints=CA:FALSE", WRONG_NAME),
    ] {
        issue(&database, "intermediate", "intermediate", "root", of_issuer);
        issue(&database, "server", HOST, "intermediate", of_server);
        serve(&mut database, &["server", "intermediate"]).await;
        verify(&database, HOST, "full", "root", expected).await;
    }
}

#[tokio::test]
async fn an_expired_certificate_is_refused_even_if_it_is_in_the_ca_file() {
    let mut database = Database::start().await;
    let key = rcgen::KeyPair::generate().unwrap();
    let mut parameters = rcgen::CertificateParams::new([HOST.to_owned()]).unwrap();
    parameters.not_after = rcgen::date_time_ymd(2001, 1, 1);
    fs::write(database.path().join("old.crt"), parameters.self_signed(&key).unwrap().pem())
        .unwrap();
    fs::write(database.path().join("old.key"), key.serialize_pem()).unwrap();
    serve(&mut database, &["old"]).await;
    verify(&database, HOST, "full", "old", Err("renew")).await;
}

/// `hostaddr` makes the gateway connect to the test server without resolving the name.
async fn verify(database: &Database, host: &str, mode: &str, ca: &str, expected: Result<(), &str>) {
    let query =
        format!("host={host}&hostaddr=127.0.0.1&sslmode=verify-{mode}&sslrootcert={ca}.crt");
    database.check(&database.url("encrypted", &query), &[], expected).await;
}

/// Restarts the server with this certificate chain.
async fn serve(database: &mut Database, chain: &[&str]) {
    let read = |file: String| fs::read_to_string(database.path().join(file)).unwrap();
    let certificates: String = chain.iter().map(|name| read(format!("{name}.crt"))).collect();
    fs::write(database.path().join("cert.pem"), certificates).unwrap();
    fs::write(database.path().join("key.pem"), read(format!("{}.key", chain[0]))).unwrap();
    database.server.crash();
    database.server.start_again().await;
}

fn self_sign(database: &Database, file: &str, name: &str, key: &str) {
    let files = format!("-keyout {file}.key -out {file}.crt");
    openssl(database, &format!("req -x509 -nodes -text -newkey {key} -subj /CN={name} {files}"));
}

/// Without extensions, OpenSSL before 3.2 issues an X.509 version 1 certificate.
fn issue(database: &Database, file: &str, name: &str, ca: &str, extensions: &str) {
    openssl(
        database,
        &format!("req -nodes -newkey {EC} -subj /CN={name} -keyout {file}.key -out csr"),
    );
    fs::write(database.path().join("extensions"), extensions).unwrap();
    let extend = if extensions.is_empty() { "" } else { "-extfile extensions" };
    let issuer = format!("-CA {ca}.crt -CAkey {ca}.key -CAcreateserial");
    openssl(database, &format!("x509 -req -text -in csr {issuer} -out {file}.crt {extend}"));
}

fn openssl(database: &Database, arguments: &str) {
    let mut command = Command::new("openssl");
    command.args(arguments.split_whitespace()).current_dir(database.path());
    let output = command.output().expect("openssl is installed");
    assert!(output.status.success(), "{arguments}: {output:?}");
}

const HOST: &str = "localhost";
const EC: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
