//! A Sinew node inside your program: configuration, composition, ordered shutdown.
//!
//! ```no_run
//! use sinew_node::{Node, Settings};
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::start_with(Settings::default()).await?;
//! println!("clients connect to {}", node.client_addresses()[0]);
//! node.shutdown().await;
//! # Ok(())
//! # }
//! ```
//!
//! The node runs in the caller's tokio runtime, which has to have its time and I/O drivers on. Any number of nodes may
//! live in one process.
//!
//! The embedding program is an ordinary client, which it gets from [`Node::client`]. With a listener such as
//! `memory://my-app` it connects without a socket, file or port. The name must be unique within the process.
//! [`Settings::embedded`] has only that listener and opens no port. Each key of the configuration file is a field of
//! [`Settings`]. This node has a name, and also serves other processes and MQTT devices:
//!
//! ```no_run
//! # use sinew_node::{Node, Settings};
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let mut settings = Settings::default();
//! settings.name = Some("kitchen".to_owned());
//! settings.listen = Some(vec!["quic://127.0.0.1:4400".parse()?, "memory://my-app".parse()?]);
//! settings.protocol_listeners = vec!["mqtt://127.0.0.1:1883".parse()?];
//!
//! let node = Node::start_with(settings).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Features
//!
//! | feature | default | adds |
//! |---|---|---|
//! | `protocols` | yes | listeners for NATS, MQTT and HTTP clients |
//! | `leaves` | yes | links between realms: the node can be a leaf or a hub |
//! | `otlp` | no | the export of traces |
//!
//! [`Settings`] has the same fields in every build. A node refuses to start with a setting of a missing feature.

#![warn(missing_docs)]

#[doc(hidden)]
pub mod access;
mod admin_guard;
mod admin_socket;
mod advertise;
mod cgroup;
mod component_config;
mod components;
mod config;
mod data_dir;
mod drain;
mod error;
mod find;
mod fixed_ports;
mod forget;
#[doc(hidden)]
pub mod former_realms;
#[doc(hidden)]
pub mod former_store;
mod handles;
mod health;
mod join_addresses;
mod leaving;
mod lifetime;
mod link_sockets;
mod live;
mod locations;
mod meeting;
mod memory;
mod metrics;
mod mounts;
mod node;
mod optimisation;
#[cfg(feature = "otlp")]
mod otlp;
mod processors;
#[cfg_attr(not(feature = "protocols"), path = "without/protocols.rs")]
mod protocols;
mod realm;
mod remembered;
mod replicated_log;
mod retained;
mod runtime_dir;
mod snapshots;
mod unsent;
mod upkeep;
#[cfg_attr(not(feature = "leaves"), path = "without/uplinks.rs")]
mod uplinks;

#[doc(hidden)]
pub use admin_socket::admin_sockets;
pub use config::{
    ADMIN_PORT, ADMIN_TOKEN_NAME, BACKUP_SOCKET_NAME, ConfigError, IDENTITY_NAME, Invalid, KEYS, Key, Limits, Link,
    Loaded, Loader, Log, LogFormat, MESH_PORT, Mesh, Origin, SOCKET_NAME, Secret, Settings, Trace, UseRelays,
    format_duration, format_size, parse_duration, parse_size,
};
pub use data_dir::StorageError;
pub use error::StartError;
#[doc(hidden)]
pub use live::LiveProbe;
#[doc(hidden)]
pub use meeting::local_mesh_addresses;
pub use node::Node;
pub use node::closing::{Closed, Drained};
#[doc(hidden)]
pub use optimisation::IS_UNOPTIMISED;
#[doc(hidden)]
pub use retained::RetainedBackup;
pub use sinew_link::{Address, DEFAULT_PORT, HTTP_PORT, ListenAddress, ListenAddressError};
pub use sinew_observe::{TrustLoopback, count_lost_log_line};
#[doc(hidden)]
pub use sinew_overlay::check_mdns_port;
pub use sinew_replica::Offer;
pub use sinew_wire::{PROTOCOL_VERSION, PeerId};
