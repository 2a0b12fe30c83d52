//! Finds the admin server that a command is meant for.

use anyhow::Context;
use sinew_node::Address;

use super::embedded::Embedded;
use super::server::DEFAULT_ADDRESS;
use super::{Admin, node};
use crate::cli::{AdminFlags, Common};
use crate::commands::connect::connect_to_named;
use crate::commands::target::Target;
use crate::exit::{Code, failure};

impl Admin {
    /// As [`Admin::find_server`], but on a host with only embedded nodes, it takes one of those.
    pub(crate) async fn find(flags: AdminFlags, common: &Common) -> anyhow::Result<Self> {
        let is_left_open = Self::is_left_open(&flags, common);
        let may_be_local = flags.admin.is_none() && common.named_servers().is_empty();

        let server = Self::find_server(flags, common).await;
        if is_left_open || (may_be_local && server.is_err()) {
            return Embedded::choose(Embedded::by_default(common).await, common).map_or(server, Ok);
        }
        server
    }

    /// As [`Admin::find_named`], but an identity file names the node too, as it does for `pub` and `sub`.
    pub(crate) async fn find_server(flags: AdminFlags, common: &Common) -> anyhow::Result<Self> {
        if flags.admin.is_some() || !common.named_servers().is_empty() || !Target::is_named_by_identity(common) {
            return Self::find_named(flags, common).await;
        }
        match Self::ask_node(common).await {
            Ok(address) => Ok(Self { address, token: flags.admin_token }),
            // On a node's host, the file may name another node, whose admin server is out of reach.
            Err(error) => {
                let local = Self::find_named(flags, common).await?;
                node(&local, common.timeout()).await.map(|_| local).map_err(|_| error)
            }
        }
    }

    /// Whether nothing says which node the command is meant for.
    pub(crate) fn is_left_open(flags: &AdminFlags, common: &Common) -> bool {
        flags.admin.is_none() && common.named_servers().is_empty() && !Target::is_named_by_identity(common)
    }

    /// Finds the admin server that the flags name, or else this host's. With only `--server`, asks that node for its
    /// admin address. For commands that are about one node, where any node of an identity file will not do.
    pub(crate) async fn find_named(flags: AdminFlags, common: &Common) -> anyhow::Result<Self> {
        let address = match flags.admin {
            Some(address) => address,
            None if common.named_servers().is_empty() => DEFAULT_ADDRESS.to_owned(),
            None => Self::ask_node(common).await?,
        };
        Ok(Self { address, token: flags.admin_token })
    }

    async fn ask_node(common: &Common) -> anyhow::Result<String> {
        let client = connect_to_named(common, "sinew").await;
        let client = client.context("can't ask the node for its admin address (--admin HOST:PORT skips that)")?;
        let connection = client.connection();
        let _ = client.close().await;
        let connection = connection.context("the connection is lost")?;
        let none = || failure(Code::CannotConnect, format!("{}: the node has no admin server", connection.server));
        let Some(admin) = connection.admin else {
            let id = connection.node.to_string();
            let embedded = Embedded::all(common).await.into_iter().find(|node| node.has_id(&id));
            return embedded.map(|node| node.admin.address).ok_or_else(none);
        };
        // The host of a WebSocket may be a proxy, with another node on it.
        let is_web = connection.server.web().is_some();
        if is_web && admin.ip().is_unspecified() {
            let text =
                format!("{} does not lead to the admin server: name it with --admin HOST:PORT", connection.server);
            return Err(failure(Code::CannotConnect, text));
        }
        // Another host's loopback address would lead to a node on this host, and `drain` would stop that one.
        if admin.ip().is_loopback() && !connection.server.is_loopback() {
            let local = node(&Self { address: admin.to_string(), token: None }, common.timeout()).await;
            if !local.is_ok_and(|local| local.id.node == Some(connection.node.to_string())) {
                let text = format!("{}: its admin server listens only on {admin} of its own host", connection.server);
                return Err(failure(Code::CannotConnect, text));
            }
        }
        Ok(match &connection.server {
            // It listens on all interfaces, so the host that we just reached will do.
            Address::Quic { host, .. } | Address::Tls { host, .. } if admin.ip().is_unspecified() => {
                let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
                format!("{host}:{}", admin.port())
            }
            _ if admin.ip().is_unspecified() => format!("127.0.0.1:{}", admin.port()),
            _ => admin.to_string(),
        })
    }
}
