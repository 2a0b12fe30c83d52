//! Serves NATS, MQTT, WebSocket and HTTP clients.

#![warn(missing_docs)]

mod address;

pub use address::{HTTP_PORT, ListenAddress, ListenAddressError};
