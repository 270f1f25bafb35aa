//! The Rust example from the back-end integration guide, as extracted by `build.rs`.
#![expect(clippy::print_stdout, reason = "it talks to whoever reads the guide")]

include!(concat!(env!("OUT_DIR"), "/sample.rs"));
