//! Tests the memory accounting of frames queued on a Pusher socket.

use tempfile::NamedTempFile;
use tokio::task::LocalSet;

use super::*;
use crate::protocol::pusher::socket::Socket;

#[tokio::test]
async fn queued_client_events_count_until_they_are_executed() {
    let file = NamedTempFile::new().unwrap();
    let app = "id = 1\nkey = 'key'\nsecret = '0123456789abcdef'\nclient_events = true";
    std::fs::write(&file, format!("[[pusher.apps]]\n{app}")).unwrap();
    let mut config = Config::default();
    config.tuning.pusher_apps = Some(file.path().into());
    let (_backend, shard, other) = configured_shard(config, true);
    let app = Arc::clone(shard.context().access().pusher.by_key("key").unwrap());
    let socket = Socket::new(app).unwrap();
    let link = shard.links.open(other.peer, other.url_choice, Rc::<Socket>::clone(&socket));
    let data = "x".repeat(9998);
    let event = format!(r#"{{"event":"client-a","channel":"private-a","data":"{data}"}}"#);
    let worker = LocalSet::new();
    {
        let _context = worker.enter();
        (0..3).for_each(|_| socket.receive(&shard, &link, &event, 1));
    }
    assert!(socket.queued_bytes() >= 30_000, "{}", socket.queued_bytes());
    worker.await;
    assert_eq!(socket.queued_bytes(), 0);
}
