//! The suites that need root, which `xtask/run-test.sh` provides.

mod durability;
mod pods;
mod prometheus;
