//! Tests of the heartbeat interval that a client asks for in `Hello`, and that the server grants in
//! `Welcome`.

use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use crate::runtime::clock;
use crate::service::heartbeat::Action;

struct Fixture {
    backend: Arc<InMemory>,
    shard: Rc<Shard>,
    link: Rc<Link>,
}

impl Fixture {
    fn new(server_s: u64) -> Self {
        let mut config = Config::default();
        config.tuning.heartbeat = Duration::from_secs(server_s);
        let (backend, shard, link) = configured_shard(config, true);
        Self { backend, shard, link }
    }

    fn send_hello(&self, id: u64, payload: &Value) {
        let hello = json!({ "type": "Hello", "id": id, "payload": payload });
        self.shard.handle_text(&self.link, &hello.to_string(), 1);
    }

    /// Sends `Hello`, and returns the payload of the response.
    fn hello(&self, payload: &Value) -> Value {
        self.send_hello(2, payload);
        self.shard.handle_delivery(self.backend.serve(self.shard.batcher.take()));
        self.link.take_sent().last().unwrap().parse::<Value>().unwrap()["payload"].take()
    }

    /// The seconds of silence after which the connection closes.
    fn timeout_s(&self) -> u64 {
        let start = clock::from_timer(std::time::Instant::now());
        let heartbeat = &mut self.link.state().heartbeat;
        heartbeat.handle_received(start);

        let mut now = start;
        loop {
            match heartbeat.poll(now) {
                Action::Wait(until) => now = until,
                Action::Close => return now.since(start).as_secs(),
                Action::Ping | Action::Report => {}
            }
        }
    }
}

#[tokio::test]
async fn welcome_states_the_clamped_interval_and_three_of_them_close_the_connection() {
    let cases = [
        // Each case has the server's interval in seconds, the requested one in milliseconds, and
        // the seconds granted to an active and to a standby connection.
        (5, None, 5, 25),
        (5, Some(0), 5, 25),
        (5, Some(10_000), 10, 25),
        (5, Some(25_000), 25, 25),
        (5, Some(u32::MAX), 25, 25),
        (1, Some(2000), 2, 5),
        (60, None, 60, 60),
        (60, Some(25_000), 60, 60),
        (60, Some(90_000), 60, 60),
    ];
    for case @ (server_s, wanted_ms, granted_s, standby_s) in cases {
        let fixture = Fixture::new(server_s);
        let payload = wanted_ms.map_or_else(|| json!({}), |ms| json!({ "heartbeat_ms": ms }));
        let welcome = fixture.hello(&payload);

        assert_eq!(welcome["heartbeat_ms"], granted_s * 1000, "{case:?}");
        assert_eq!(welcome["standby_heartbeat_ms"], standby_s * 1000, "{case:?}");
        assert_eq!(fixture.timeout_s(), 3 * granted_s, "{case:?}");
    }
}

#[tokio::test]
async fn the_latest_hello_decides_and_only_with_its_welcome() {
    let fixture = Fixture::new(5);
    fixture.send_hello(1, &json!({ "heartbeat_ms": 25_000 }));
    assert_eq!(fixture.timeout_s(), 15);

    assert_eq!(fixture.hello(&json!({}))["heartbeat_ms"], 5000);
    assert_eq!(fixture.timeout_s(), 15);
}

#[tokio::test]
async fn an_invalid_interval_is_refused() {
    for wanted in [json!(-1), json!(0.5), json!("25s")] {
        let fixture = Fixture::new(5);
        let error = fixture.hello(&json!({ "heartbeat_ms": wanted }));

        assert_eq!(error["field"], "heartbeat_ms", "{error}");
        assert_eq!(fixture.timeout_s(), 15);
    }
}

#[tokio::test]
async fn only_the_first_welcome_during_many_arrivals_delays_the_standbys() {
    assert_eq!(Fixture::new(5).hello(&json!({}))["busy"], Value::Null);

    let fixture = Fixture::new(5);
    // Arrivals in the future keep the server busy, however slowly the test runs.
    let later = std::time::Instant::now() + Duration::from_secs(600);
    let quiet = (0..150).filter(|_| !fixture.shard.links.count_arrival(later)).count();
    assert_eq!(quiet, 100);

    assert_eq!(fixture.hello(&json!({}))["busy"], true);
    assert_eq!(fixture.hello(&json!({}))["busy"], Value::Null);
    assert!(!fixture.shard.links.count_arrival(later + Duration::from_secs(1)));
}
