//! The contract over real sockets, as far as one server goes: every request, reply, push, error and close code.
//!
//! Each module is a topic; each test starts a server of its own. The tests know the contract only,
//! nothing of the server's code, but for `schemas`, which compares it with what is published. What several
//! servers do together is tested elsewhere, and so is the command line.

mod arguments;
mod attacks;
mod authorization;
mod bad_frames;
mod bad_input;
mod batching;
mod bursts;
mod drain;
mod envelope;
mod event_streams;
mod expiry;
mod first_release;
mod heartbeats;
mod history;
mod http;
mod http_api;
mod large;
mod limits;
mod lookup;
mod memory;
mod messages;
mod metrics;
mod operators;
mod ownership;
mod publishing;
mod pusher;
mod pushes;
mod quotas;
mod reload;
mod retries;
mod rights;
mod schemas;
mod sequence;
mod sessions;
mod shutdown;
mod signed_tokens;
mod slow_networks;
mod slow_reader;
mod subscriptions;
mod threads;
mod tls;
mod tokens;
mod upgrade;
mod user_limits;
mod webhooks;
