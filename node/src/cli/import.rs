//! Flags of `import`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

pub(super) const IMPORT_HELP: &str = "\
It writes DIR/sinew.toml and lists each line that has no equivalent. If the server has logins, it also creates a realm \
whose access list holds them. The server's own files stay as they are.

Examples:
  sinew import /etc/mosquitto/mosquitto.conf --user admin     while the broker runs; asks for the password
  sinew import /etc/nats/nats-server.conf
  sinew up --config imported/sinew.toml                       after stopping the server";

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// The configuration of Mosquitto or nats-server
    pub(crate) file: PathBuf,
    /// Where to write the new files
    #[arg(long, value_name = "DIR", default_value = "imported")]
    pub(crate) dir: PathBuf,
    /// The node's data directory, which gets the retained messages [default: DIR/data]
    #[arg(long = "data-dir", value_name = "DIR")]
    pub(crate) node_dir: Option<PathBuf>,
    /// Print the configuration and the access list; write and copy nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// The server that the file is for [default: told from its content]
    #[arg(long, value_name = "SERVER", env = "SINEW_IMPORT_FORMAT", hide_env = true)]
    pub(crate) format: Option<Server>,
    /// The NATS account to import, if several have users
    #[arg(long, value_name = "NAME")]
    pub(crate) account: Option<String>,
    /// Where the realm's nodes reach each other, as for `sinew realm new`
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', default_value = "127.0.0.1")]
    pub(crate) at: Vec<String>,
    /// Copy no retained messages
    #[arg(long)]
    pub(crate) no_retained: bool,
    /// The running broker, without TLS [default: a listener in the file]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) broker: Option<String>,
    /// A user of the broker who may read all topics. The password is read from standard input
    #[arg(long, value_name = "NAME", env = "SINEW_BROKER_USER", hide_env = true)]
    pub(crate) user: Option<String>,
    /// Where to write the realm key [default: ~/.config/sinew/realms/REALM.key]
    #[arg(long, value_name = "FILE")]
    pub(crate) realm_key: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Server {
    Mosquitto,
    Nats,
}
