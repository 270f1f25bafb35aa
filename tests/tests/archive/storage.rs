//! The object store behaves the same in a directory and on an S3 server.

use std::fs;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use rollcall_archive::{Error, Location, Store, with_retries};
use rollcall_tests::server::new_directory;

/// Stores `count` objects, and checks every operation on them.
pub(crate) async fn check(store: &Store, count: usize) {
    assert_eq!(store.get("f/00/0").await, Err(Error::Missing));
    let mut names: Vec<_> = (0..count).map(|it| format!("f/{:02x}/{it}", it % 16)).collect();
    let put = |name: &String| {
        let name = name.clone();
        // SeaweedFS sometimes fails concurrent uploads when it replaces an internal connection.
        async move { with_retries(|| store.put(&name, name.clone().into())).await }
    };
    stream::iter(&names).map(Ok).try_for_each_concurrent(16, put).await.unwrap();
    let large: Vec<_> = (0..3 << 20).map(|it: u32| (it % 251) as u8).collect();
    store.put("f2/large", large.clone().into()).await.unwrap();
    assert!(store.get("f2/large").await.unwrap() == large);
    assert_eq!(store.get("f/01/1").await.unwrap(), "f/01/1");

    let deleted = names.swap_remove(0);
    for _ in 0..2 {
        store.delete(&deleted).await.unwrap();
        assert_eq!(store.get(&deleted).await, Err(Error::Missing));
    }
    let mut listed: Vec<_> = store.list("f").map_ok(|it| it.name).try_collect().await.unwrap();
    listed.sort();
    names.sort();
    assert_eq!(listed, names);
    assert_eq!(store.list("other").count().await, 0);
}

#[tokio::test]
async fn a_directory_stores_lists_and_deletes_objects() {
    let root = new_directory();
    check(&Store::open(&Location::directory(root.path().join("archive"))).unwrap(), 40).await;
}

/// The TCP and UDP sockets of a process that are not bound to loopback.
pub(crate) fn external_sockets(pid: u32) -> Vec<String> {
    let files = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
    let own: Vec<_> = files.filter_map(|it| fs::read_link(it.path()).ok()).collect();
    let read = |name| fs::read_to_string(format!("/proc/{pid}/net/{name}")).unwrap_or_default();
    let tables = ["tcp", "tcp6", "udp", "udp6"].map(read);
    let rows = tables.iter().flat_map(|it| it.lines().skip(1));
    let rows = rows.map(|it| it.split_whitespace().collect::<Vec<_>>());
    let rows: Vec<_> =
        rows.filter(|it| own.contains(&format!("socket:[{}]", it[9]).into())).collect();
    assert!(!rows.is_empty(), "the server listens");
    rows.iter().filter(|it| !it[1].contains("0100007F:")).map(|it| it[1].to_owned()).collect()
}

mod s3 {
    use std::time::Duration;

    use rollcall_tests::{seaweed::Seaweed, server::VARIABLE_FLAG, slow_line::SlowLine, tls::Tls};

    use super::*;
    use crate::rooms::{Site, assert_filled, fill};

    #[tokio::test]
    async fn a_distant_bucket_works_over_tls_only_with_a_trusted_certificate() {
        let bucket = Seaweed::start().await;
        let site = Site::new();
        let tls = Tls::before(bucket.process.address()).await;
        let line = SlowLine::new(Duration::from_millis(60), 10 << 20).open(tls.address());
        let endpoint = format!("https://{line}");
        let mut variables = bucket.variables();
        variables.last_mut().unwrap().1.clone_from(&endpoint);
        let untrusting = Store::open_with(&Seaweed::LOCATION.parse().unwrap(), variables).unwrap();
        let error = untrusting.get("any").await.unwrap_err().to_string();
        assert!(error.contains("certificate"), "{error}");

        fs::write(site.path("ca.pem"), tls.certificate()).unwrap();
        let mut flags = bucket.flags();
        flags.push(format!("{VARIABLE_FLAG}AWS_ENDPOINT_URL={endpoint}"));
        flags.push(format!("{VARIABLE_FLAG}SSL_CERT_FILE={}", site.path("ca.pem").display()));
        let server = site.serve("data", &flags).await;
        fill(&server, 60).await;
        assert_filled(&server, 60).await;
        site.ask(&server, "archive verify", 0).await;
    }

    #[tokio::test]
    async fn a_changed_trust_store_takes_effect_and_a_broken_one_does_not() {
        let bucket = Seaweed::start().await;
        let site = Site::new();
        let tls = Tls::before(bucket.process.address()).await;
        let other = Tls::before(bucket.process.address()).await;
        let trust = |text: &str| {
            fs::write(site.path("new"), text).unwrap();
            fs::rename(site.path("new"), site.path("ca.pem")).unwrap();
        };
        trust(tls.certificate());
        let mut flags = bucket.flags();
        flags.push(format!("{VARIABLE_FLAG}AWS_ENDPOINT_URL=https://{}", tls.address()));
        flags.push(format!("{VARIABLE_FLAG}SSL_CERT_FILE={}", site.path("ca.pem").display()));
        let server = site.serve("data", &flags).await;
        fill(&server, 60).await;

        trust(other.certificate());
        site.wait_for_status(&server, "certificate").await;
        trust(tls.certificate());
        site.wait_for_status(&server, "can read").await;

        trust("");
        server.wait_for_log("cannot reload outbound TLS files").await;
        site.ask(&server, "archive verify", 0).await;
    }

    #[tokio::test]
    async fn a_bucket_stores_objects_and_tells_failures_from_missing_objects() {
        let mut server = Seaweed::start().await;
        let store = server.store();
        // A listing has at most 1,000 names per page.
        check(&store, 1010).await;
        assert_eq!(external_sockets(server.process.pid()), [""; 0]);

        let mut variables = server.variables();
        let secret = variables.iter_mut().find(|it| it.1 == Seaweed::SECRET).unwrap();
        secret.1 = "a-wrong-secret".to_owned();
        let refused = Store::open_with(store.location().unwrap(), variables).unwrap();
        let Err(Error::Unreachable(cause)) = refused.get("f/01/1").await else {
            panic!("a wrong secret is accepted")
        };
        assert!(cause.contains("403") && !cause.contains("a-wrong-secret"), "{cause}");

        server.process.kill();
        let (read, written, deleted, listed) = tokio::join!(
            store.get("f/01/1"),
            store.put("f/new", "x".into()),
            store.delete("f/01/1"),
            store.list("f").try_collect::<Vec<_>>(),
        );
        for result in [read.map(drop), written, deleted, listed.map(drop)] {
            assert!(matches!(result, Err(Error::Unreachable(_))), "{result:?}");
        }
    }

    #[tokio::test]
    async fn the_key_of_a_profile_is_read_again_after_a_refusal_and_on_reload() {
        let bucket = Seaweed::start().await;
        let site = Site::new();
        let (file, address) = (site.path("credentials"), bucket.process.address());
        let write = |secret: &str| {
            let key = format!("aws_access_key_id = rollcall\naws_secret_access_key = {secret}");
            fs::write(site.path("new"), format!("[p]\n{key}\nendpoint_url = http://{address}"))
                .unwrap();
            fs::rename(site.path("new"), &file).unwrap();
        };
        let variables =
            [("AWS_PROFILE", "p"), ("AWS_SHARED_CREDENTIALS_FILE", file.to_str().unwrap())]
                .map(|it| (it.0.to_owned(), it.1.to_owned()));
        let open =
            || Store::open_with(&Seaweed::LOCATION.parse().unwrap(), variables.clone()).unwrap();
        write("hunter2");
        let (writer, lister) = (open(), open());
        assert!(writer.summary().contains(&format!("endpoint http://{address}")), "{writer:?}");
        write("");
        let error = writer.put("f/a", "x".into()).await.unwrap_err().to_string();
        assert!(error.contains("403") && error.contains("has no aws_secret_access_key"), "{error}");
        write(Seaweed::SECRET);
        writer.put("f/a", "x".into()).await.expect("the refused request is repeated");
        let list = async || lister.list("f").map_ok(|it| it.name).try_collect::<Vec<_>>().await;
        assert!(list().await.is_err());
        assert_eq!(list().await.unwrap(), ["f/a"]);

        let flags = variables.iter().map(|(name, value)| format!("{VARIABLE_FLAG}{name}={value}"));
        let flags: Vec<_> = flags.chain([format!("--archive={}", Seaweed::LOCATION)]).collect();
        let server = site.serve("data", &flags).await;
        fill(&server, 60).await;
        write("");
        let logged = server.reload().await;
        assert!(logged.contains("reload failed") && logged.contains("AWS profile"), "{logged}");
        site.ask(&server, "archive verify", 0).await;
        // The old key is still valid, so only the reload can make the server use this one.
        write("hunter2");
        server.reload().await;
        site.wait_for_status(&server, "403").await;
        write(Seaweed::SECRET);
        site.wait_for_status(&server, "can read").await;
        assert_filled(&server, 60).await;
        let log = server.log();
        assert!(!log.contains("hunter2") && !log.contains(Seaweed::SECRET), "{log}");
    }
}
