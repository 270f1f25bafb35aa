//! The suites that need only the server.

mod cli;
mod cluster;
mod overload;
mod server_compatibility;
mod wire;
