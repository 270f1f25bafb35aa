//! End-to-end tests of the `rollcall` binary, its web console and its browser client in Chromium, together with
//! Rust clients.
//!
//! The `wire` tests cover protocol details; these check what users see.

mod backend;
mod browser_events;
mod bundled;
mod client_api;
mod cluster_panel;
mod console;
mod crowd;
mod examples;
mod hostile_names;
mod leader_change;
mod life;
mod lifecycle;
mod look;
mod many_people;
mod navigation;
mod network;
mod no_quorum;
mod operator;
mod order;
mod panel;
mod people;
mod real_input;
mod recipes;
mod refusals;
mod room_api;
mod rooms;
mod server_restart;
mod states;
mod sub_path;
mod tabs;
mod talk;
mod together;
mod token;
mod two_pages;
mod types;
mod verdicts;
