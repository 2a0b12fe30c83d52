//! The address and token of an admin server.

use anyhow::Context;
use serde_json::Value;
use sinew_client::Reconnect;
use sinew_node::Address;

use crate::cli::{AdminFlags, Common, Token};
use crate::commands::connect::connect;
use crate::exit::{Code, failure};

/// The admin server of one node.
#[derive(Debug)]
pub(crate) struct Admin {
    /// `host:port`.
    pub(crate) address: String,
    pub(crate) token: Option<Token>,
}

impl Admin {
    /// Finds the admin server that the flags name. With only `--server`, asks that node for its admin address.
    pub(crate) async fn find(flags: AdminFlags, common: &Common) -> anyhow::Result<Self> {
        let address = match flags.admin {
            Some(address) => address,
            None if common.named_servers().is_empty() => "127.0.0.1:4600".to_owned(),
            None => Self::behind(common).await?,
        };
        Ok(Self { address, token: flags.admin_token })
    }

    async fn behind(common: &Common) -> anyhow::Result<String> {
        let client = connect(common, "sinew", Reconnect::never()).await?;
        let connection = client.connection();
        let _ = client.close().await;
        let connection = connection.context("the connection is lost")?;
        let none = || failure(Code::CannotConnect, format!("{}: the node has no admin server", connection.server));
        let admin = connection.admin.ok_or_else(none)?;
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

/// Turns status 401 or 403 into an error that says what to do.
pub(super) fn refused(admin: &Admin, status: u16, body: &str) -> Option<anyhow::Error> {
    let words = match (status, &admin.token) {
        (401, None) => "asks for its admin token: give it with --admin-token or SINEW_ADMIN_TOKEN; it is the setting \
                        admin_token of the node, or in the file admin-token of its data directory"
            .to_owned(),
        (401, Some(_)) => "does not take this admin token: --admin-token or SINEW_ADMIN_TOKEN has to be the setting \
                           admin_token of the node, or what is in the file admin-token of its data directory"
            .to_owned(),
        (403, _) => {
            let answer: Value = serde_json::from_str(body).unwrap_or_default();
            let reason = answer["error"].as_str().unwrap_or("status 403");
            format!("refuses: {reason}; use the node's own address in --admin, or give its token with --admin-token")
        }
        _ => return None,
    };
    Some(failure(Code::Denied, words))
}
