//! Brokers that need TLS before their greeting.

use std::fs;

use rollcall_tests::{etcd::Etcd, nats::Nats, server::new_directory, tls::Tls, wire::Client};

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
