//! A common interface to etcd and PostgreSQL, for tests that run against both log stores.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;

use crate::{etcd::Etcd, postgres::Postgres};

/// The test operations that every log store supports.
pub trait LogStore {
    /// The `--log` address of the log `name`.
    fn address(&self, name: &str) -> String;

    /// The log store's listen addresses, as they appear in the `--log` flag.
    fn members(&self) -> String;

    /// Crashes a store of one member, and restarts it after `outage`.
    fn crash_for(&mut self, outage: Duration) -> impl Future<Output = ()>;

    /// Trims all existing log entries.
    fn trim_all(&self) -> impl Future<Output = ()>;

    /// Whether a client of the store can still read this text, from the log or a snapshot.
    fn contains(&self, text: &str) -> impl Future<Output = bool>;
}

impl LogStore for Etcd {
    fn address(&self, name: &str) -> String {
        self.address(name)
    }

    fn members(&self) -> String {
        self.members()
    }

    async fn crash_for(&mut self, outage: Duration) {
        self.kill(0);
        tokio::time::sleep(outage).await;
        self.restart_member(0).await;
    }

    async fn trim_all(&self) {
        self.compact().await;
    }

    async fn contains(&self, text: &str) -> bool {
        // Search all keys at each etcd revision, from the newest back to the compacted one. The
        // first request names no revision, so a concurrent compaction cannot hide a key that is
        // still there.
        let mut request = json!({ "key": "AA==", "range_end": "AA==" });
        loop {
            let found = self.request(0, "kv/range", &request).await;
            if found.to_string().contains("has been compacted") {
                return false;
            }
            let newest = found["header"]["revision"].as_str().and_then(|it| it.parse().ok());
            let newest = newest.unwrap_or_else(|| panic!("{found}"));
            let values = found["kvs"].as_array().into_iter().flatten();
            let mut values = values.filter_map(|it| STANDARD.decode(it["value"].as_str()?).ok());
            if values.any(|value| String::from_utf8_lossy(&value).contains(text)) {
                return true;
            }
            match request["revision"].as_u64().unwrap_or(newest) {
                ..=1 => return false,
                revision => request["revision"] = json!(revision - 1),
            }
        }
    }
}

impl LogStore for Postgres {
    fn address(&self, name: &str) -> String {
        self.address(name)
    }

    fn members(&self) -> String {
        self.members()
    }

    async fn crash_for(&mut self, outage: Duration) {
        self.crash();
        tokio::time::sleep(outage).await;
        self.start_again().await;
    }

    async fn trim_all(&self) {
        self.execute("DELETE FROM rollcall.entry");
    }

    async fn contains(&self, text: &str) -> bool {
        let all = "SELECT said FROM rollcall.entry UNION ALL SELECT value FROM rollcall.record";
        let query = format!("SELECT 1 FROM ({all}) it WHERE position('{text}'::bytea IN said) > 0");
        !self.execute(&query).trim().is_empty()
    }
}

/// Generates an etcd test and a PostgreSQL test for each listed function, which takes a
/// [`LogStore`].
#[macro_export]
macro_rules! for_both {
    ($($test:ident)*) => {
        mod etcd {
            $(#[tokio::test]
            async fn $test() {
                super::$test(&$crate::etcd::Etcd::start(1).await).await;
            })*
        }

        mod postgres {
            $(#[tokio::test]
            async fn $test() {
                super::$test(&$crate::postgres::Postgres::start().await).await;
            })*
        }
    };
}
