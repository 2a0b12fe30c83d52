//! The SDK against real nodes, and against a node that follows a script.

mod any_thread;
mod batches;
mod calls;
mod conveniences;
mod embedded;
mod endless;
mod hooks;
mod idioms;
mod long_streams;
mod mesh;
mod nested;
mod node;
mod one_client;
mod paused;
mod rollout;
mod scripted;
#[path = "../../../../tests/harness/soon.rs"]
mod soon;
mod stopping;
mod support;
mod typed;

/// How long `soon` waits.
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(30);
