//! Flags that many commands share.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};
use sinew_client::defaults::contexts::Token;
use sinew_node::{Address, parse_duration};

use super::values::{parse_server, trimmed};

/// Flags of every command.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Common options")]
pub(crate) struct Common {
    /// Node to connect to: host:port (QUIC, then TLS), tls://host:port, wss://host/path or unix:///path; several,
    /// comma separated, are tried in turn
    /// [default: the node on this host]
    #[arg(short, long, global = true, value_name = "URL", value_delimiter = ',', value_parser = parse_server)]
    pub(crate) server: Vec<Box<[Address]>>,
    /// Saved connection settings to use, or "none" [default: the one set by `sinew context use`]
    #[arg(long, global = true, value_name = "NAME", value_parser = trimmed::<String>)]
    pub(crate) context: Option<String>,
    /// Realm to join or to serve [default: default]
    #[arg(long, global = true, value_parser = trimmed::<String>)]
    pub(crate) realm: Option<String>,
    /// Key file, such as the NAME.id from `sinew grant`; without it a client gets a new identity on each run
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) identity: Option<PathBuf>,
    /// Log in with USER:PASSWORD or a token, instead of a key. Needs --pin. Other users of this host can see a flag, so
    /// prefer SINEW_LOGIN
    #[arg(long = "login", global = true, value_name = "LOGIN")]
    pub(crate) secret_login: Option<Token>,
    /// Log in with the token in this file, which is read again for a renewal. Needs --pin
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "secret_login")]
    pub(crate) token_file: Option<PathBuf>,
    /// Connect only to these nodes: the output of `sinew realm pin`, or the keys of nodes
    #[arg(long, global = true)]
    pub(crate) pin: Option<String>,
    /// Reconnect only to the given servers, and never to the other nodes that they name
    #[arg(long, global = true)]
    pub(crate) no_discovery: bool,
    /// How long to wait for the node [default: 5s]. If given, it also limits `call` and `sub --count`; use --for to end
    /// `sub` after a fixed time
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Print results as JSON, one object per line
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Print only results and errors
    #[arg(short, long, global = true)]
    pub(crate) quiet: bool,
    /// Log more; twice for everything
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub(crate) verbose: u8,
}

impl Common {
    /// The servers that the user named; empty if the default applies.
    pub(crate) fn named_servers(&self) -> Vec<Address> {
        self.server.concat()
    }

    pub(crate) fn set_servers(&mut self, servers: impl IntoIterator<Item = Address>) {
        self.server = servers.into_iter().map(|server| [server].into()).collect();
    }

    /// How long to wait for the node to answer.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(Duration::from_secs(5))
    }

    /// The timeout if the user gave one. Only then does it limit the wait for messages and results.
    pub(crate) const fn explicit_timeout(&self) -> Option<Duration> {
        self.timeout
    }

    /// The nodes to connect to, each with its first address.
    pub(crate) fn servers(&self) -> Vec<Address> {
        match self.server.is_empty() {
            true => vec![Address::Quic { host: "127.0.0.1".to_owned(), port: 4400 }],
            false => self.server.iter().filter_map(|addresses| addresses.first().cloned()).collect(),
        }
    }
}

/// Flags of the commands that use a node's admin server.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct AdminFlags {
    /// Admin server of the node [default: that of the --server, or 127.0.0.1:4600]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) admin: Option<String>,
    /// Admin token of the node; on the node's host, its own user and root need none
    #[arg(long, value_name = "TOKEN")]
    pub(crate) admin_token: Option<Token>,
}
