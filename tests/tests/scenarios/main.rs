//! Everyday situations, each run against the JavaScript, Python and Rust clients.
//!
//! A scenario controls its client through a driver program; [`driver`] describes the protocol.
//! The filters `::python` and `::rust` select one client. The JavaScript client runs in every form that is shipped:
//! `::javascript` is the npm tarball on Node.js, `::hermes` the same tarball through Metro, and `::served` and
//! `::standalone` are the files that a server serves.

/// Declares one test per client for each `async fn(Language)`, or for each `name = function(arguments)`.
/// The prefix `on [javascript, rust]:` restricts them to those clients; `javascript` must come first.
macro_rules! scenarios {
    (on $clients:tt: $($name:ident),+ $(,)?) => { scenarios!(on $clients: $($name = $name()),+); };
    (on $clients:tt: $($name:ident = $function:ident $arguments:tt),+ $(,)?) => {$(
        mod $name {
            use super::*;

            scenarios!(@each $clients $function $arguments);
        }
    )+};
    (@each [javascript $(, $client:ident)*] $function:ident $arguments:tt) => {
        scenarios!(@each [served, standalone, hermes, javascript $(, $client)*] $function $arguments);
    };
    (@each [$($client:ident),+] $function:ident $arguments:tt) => {$(
        #[tokio::test]
        async fn $client() {
            scenarios!(@call $client $function $arguments).await;
        }
    )+};
    (@call $client:ident $function:ident($($argument:expr),*)) => {
        $function(Language::named(stringify!($client)), $($argument),*)
    };
    ($($scenarios:tt)+) => { scenarios!(on [javascript, python, rust]: $($scenarios)+); };
}

mod arguments;
mod driver;
mod forks;
mod launch;
mod load_balancer;
mod older_servers;
mod outages;
mod pending_writes;
mod private_rooms;
mod publishing;
mod reading;
mod relay;
mod resuming;
mod rooms;
mod slow_lines;
mod slow_readers;
mod state;
mod state_prefixes;
mod tokens;
mod wire_costs;
