//! The suites of gateways and their log stores.

mod gateways;
mod log;
