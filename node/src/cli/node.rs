//! Flags of `up`, `config` and `key`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use sinew_client::defaults::contexts::Token;

use super::values::parse_pair;

const UP_HELP: &str = "\
Without flags the node serves this host: QUIC and TLS on port 4400 of the loopback address, and a Unix socket in its \
data directory; HTTP is on port 4700, and other nodes find it on port 4500. Settings without a flag of their own take --set; `sinew config show` lists them all.

Examples:
  sinew up
  sinew up --listen quic://127.0.0.1:5500 --admin off
  sinew up --listen nats://127.0.0.1:4222 --listen mqtt://127.0.0.1:1883
  sinew up --config /etc/sinew.toml --set limits.max_clients=500
  sinew up --nodes 5    # a mesh on this host, at ports 4400, 4401, ...

  # Join a realm with access control, and listen on all addresses:
  sinew up --invite house.join
  sinew realm join INVITE && sinew up

  # Join other nodes, and admit anyone who names the realm:
  sinew up --open --listen quic://0.0.0.0:4400 \\
    --mesh /ip4/0.0.0.0/udp/4500/quic-v1 --bootstrap node1:4500";

#[derive(Debug, Args)]
#[command(after_help = UP_HELP)]
pub(crate) struct Up {
    /// Run a mesh of N nodes in this process: node i on client port 4400+i, mesh port 4500+i, admin port 4600+i
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(crate) nodes: u16,
    #[command(flatten)]
    pub(crate) node: NodeFlags,
}

/// Flags that configure a node. The configuration loader parses them and reads their variables, so a wrong value gets
/// the same error as in a file.
#[derive(Debug, Args)]
pub(crate) struct NodeFlags {
    /// Configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Name of the node in the console, `top`, `peers` and logs [default: the host name]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Directory for the identity and the client socket
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<String>,
    /// Where clients connect: quic://host:port, tls://host:port, unix:///path; may be repeated. URLs with nats,
    /// nats+tls, mqtt, mqtts, http or https add to the default listeners
    #[arg(long, value_name = "URL")]
    pub(crate) listen: Vec<String>,
    /// Where other nodes find this one, or "off" to stay alone [default: QUIC and TCP on 127.0.0.1:4500]; may be repeated
    #[arg(long, value_name = "MULTIADDR")]
    pub(crate) mesh: Vec<String>,
    /// Node to join the mesh through, such as node1:4500, a multiaddress or wss://host/path; may be repeated
    #[arg(long, value_name = "MULTIADDR")]
    pub(crate) bootstrap: Vec<String>,
    /// Join a secured realm with this join file. The variable SINEW_NODE_INVITE also takes the file's text
    #[arg(long, value_name = "FILE")]
    pub(crate) invite: Option<Token>,
    /// Where the admin server listens, or "off" [default: 127.0.0.1:4600]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) admin: Option<String>,
    /// Token that the admin server requires from other hosts, and with an access list from other users; at least 16 characters, generated if not given
    #[arg(long, value_name = "TOKEN")]
    pub(crate) admin_token: Option<Token>,
    /// Without an access list: admit anyone who names the realm, and allow listeners that other hosts can reach
    #[arg(long)]
    pub(crate) open: bool,
    /// Make this realm a leaf of a hub: the identity file to log in with
    #[arg(long, value_name = "FILE")]
    pub(crate) uplink: Option<String>,
    /// A node of the hub [default: those in the identity file]; may be repeated
    #[arg(long, value_name = "URL")]
    pub(crate) hub: Vec<String>,
    /// Topics that may go to the hub; may be repeated
    #[arg(long, value_name = "PATTERN")]
    pub(crate) send: Vec<String>,
    /// Topics that may come from the hub; may be repeated
    #[arg(long, value_name = "PATTERN")]
    pub(crate) receive: Vec<String>,
    /// Any setting by its name, such as limits.max_clients=500; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub(crate) set: Vec<(String, String)>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Key {
    /// Make a new identity in --identity FILE, and print its peer id
    New,
    /// Print the peer id of --identity FILE, or of the node's data directory
    Show,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Print every setting of a node with its value and where it came from
    Show(ConfigFlags),
    /// Check that a node would accept the configuration
    Check(ConfigFlags),
}

/// The flags of a node, with the configuration file also accepted as an argument.
#[derive(Debug, Args)]
pub(crate) struct ConfigFlags {
    /// Configuration file (TOML): the same as --config FILE
    #[arg(value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) node: NodeFlags,
}
