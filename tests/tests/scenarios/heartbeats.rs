//! A client's option for a slower heartbeat reaches the server.

use rollcall_tests::server::LONG_TIMEOUT_FLAGS;
use serde_json::json;
use tokio::sync::watch;

use crate::scenarios::{
    driver::Driver,
    launch::Language,
    relay::{self, Frame},
};

scenarios!(only_a_client_that_asks_gets_a_slower_heartbeat);

async fn only_a_client_that_asks_gets_a_slower_heartbeat(language: Language) {
    let (sender, granted_ms) = watch::channel(None);
    let record = move |frame| {
        if let Frame::ToClient(message) = &frame
            && message["type"] == "Welcome"
        {
            sender.send_replace(message["payload"]["heartbeat_ms"].as_u64());
        }
        vec![frame]
    };
    let flags = [LONG_TIMEOUT_FLAGS, &["--max-heartbeat-ms", "200000"]].concat();
    let (_server, url) = relay::start(&flags, record).await;

    let _default = Driver::connect(language, &url).await;
    assert_eq!(*granted_ms.borrow(), Some(120_000));

    let options = json!({ "servers": [url], "heartbeat_ms": 150_000 });
    let _slow = Driver::connect_with(language, options).await;
    assert_eq!(*granted_ms.borrow(), Some(150_000));
}
