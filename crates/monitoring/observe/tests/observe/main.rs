//! Metrics, health and the admin server. `../files.rs` needs a process of its own.

mod admin;
mod health;
mod metrics;
