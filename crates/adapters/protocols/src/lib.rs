//! Serves NATS, MQTT, WebSocket and HTTP clients.
//!
//! ```text
//! server ─┬─► nats, mqtt: handshake ─► driver ─► codec ─► session ─► pubsub, services
//!         │     ▲ WebSocket                                  ▲
//!         └─► http ──────────────────────────────────────────┘
//! ```
//!
//! Each connection has one task, which reads and writes. Its `session` holds the client's login, its subscriptions and
//! one queue of everything that is to be sent to it. The codecs are in the crates `sinew-nats` and `sinew-mqtt`.

#![warn(missing_docs)]

mod certificate;
mod connect_urls;
mod connection;
mod context;
mod driver;
mod http;
mod intake;
mod joining;
pub mod json;
mod listener;
mod mqtt;
mod nats;
mod server;
mod session;
mod shared_payload;
mod shares;
mod start;
mod stranded;
mod trace_context;

pub use certificate::CertificateField;
pub use http::Console;
pub use http::origin::check_origin_entry;
pub use http::procedures::{DescribedProcedure, openapi_with};
pub use listener::{Listener, TlsConfig};
pub use mqtt::SessionFileError;
pub use server::{Server, ServerConfig};
pub use sinew_mqtt::{MqttConfig, OfflineLimits};
pub use start::parse_start;
