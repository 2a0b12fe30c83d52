//! A node's configuration. `table.rs` declares every key; the other files load, validate and print them.

#[cfg(feature = "leaves")]
pub(crate) mod copies;
mod declare;
mod effective;
mod error;
mod features;
mod invite;
mod invite_variable;
pub(crate) mod joined;
mod keys;
mod kinds;
mod load;
mod meeting;
mod name;
mod ports;
mod protocols;
mod secret;
mod several;
mod show;
mod table;
pub(crate) mod text;
mod units;
mod validate;
mod values;

pub use error::{ConfigError, Invalid, Origin};
pub use kinds::{LogFormat, UseRelays};
pub use load::{Loaded, Loader};
pub use secret::Secret;
pub use table::{KEYS, Key, Limits, Link, Log, Mesh, Settings, Trace};
pub use units::{format_duration, format_size, parse_duration, parse_size};

/// Port of the default admin server.
pub const ADMIN_PORT: u16 = 4600;

/// Port on which nodes find each other.
pub const MESH_PORT: u16 = sinew_overlay::DEFAULT_PORT;

/// Name of the default client socket in the data directory.
pub const SOCKET_NAME: &str = "sinew.sock";
/// The socket for local backups, in the data directory of a node that does not listen on [`SOCKET_NAME`].
#[doc(hidden)]
pub const BACKUP_SOCKET_NAME: &str = "backup.sock";

/// Name of the file with the admin token in the data directory.
pub const ADMIN_TOKEN_NAME: &str = "admin-token";

/// Name of the identity file in the data directory.
pub const IDENTITY_NAME: &str = "identity";
