//! The new public items of `rollcall_server`.

use super::*;

const _: () = { fn f(a: &serde_json::Value) { let _: Result<Option<String>, String> = server::auth::issue::check_rights(a); } };
const _: () = { fn f(a: &str) { let _: Result<(), String> = server::config::Broker::check_url(a); } };
implements!(server::config::Broker: Send + Sync + Clone + Debug + Default + PartialEq + Eq);
const _: () = { fn f(a: &mut server::config::Config, b: server::config::Broker) { let _: () = server::config::Config::set_broker(a, b); } };
const _: () = { fn f(a: &str, b: &[u8]) { let _: Result<server::data::Taken, server::data::DataError> = server::data::Taken::verify(a, b); } };
const _: () = { fn f(a: &str, b: &[u8], c: &Path, d: Option<u64>) { let _: Result<server::data::Restored, server::data::DataError> = server::data::restore_bytes(a, b, c, d); } };
