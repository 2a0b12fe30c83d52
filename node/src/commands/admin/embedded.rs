//! Finds the embedded nodes that this user runs on this host.

use std::io::ErrorKind;
use std::path::PathBuf;

use futures::{StreamExt, stream};
use sinew_observe::api::Node;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::server::DEFAULT_ADDRESS;
use super::{Admin, node};
use crate::cli::Common;
use crate::human::node_name;
use crate::output::Output;

/// Nodes that are asked at a time.
pub(crate) const AT_ONCE: usize = 64;

/// An embedded node with an admin socket.
#[derive(Debug)]
pub(crate) struct Embedded {
    pub(crate) admin: Admin,
    /// What `/api/v1/node` says. `None` if the node does not answer, as when its process is stopped.
    status: Option<Node>,
}

impl Embedded {
    /// The nodes that a command is meant for if it names none. There are none while a node has the default admin port.
    pub(crate) async fn by_default(common: &Common) -> Vec<Self> {
        let connected = timeout(common.timeout(), TcpStream::connect(DEFAULT_ADDRESS)).await;
        match connected {
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Self::all(common).await,
            _ => Vec::new(),
        }
    }

    /// The nodes of `--realm`, or of all realms. The oldest comes first, and those that do not answer come last.
    pub(super) async fn all(common: &Common) -> Vec<Self> {
        let sockets = sinew_node::admin_sockets().await;
        let asking = stream::iter(sockets).map(|socket| Self::ask(socket, common));
        let mut nodes: Vec<_> = asking.buffered(AT_ONCE).collect().await;

        nodes.retain(|node| !node.has_closed() && common.realm.as_deref().is_none_or(|realm| node.may_serve(realm)));
        nodes.sort_by_key(|node| node.status.is_none());
        nodes
    }

    async fn ask(socket: PathBuf, common: &Common) -> Self {
        let admin = Admin { address: format!("unix://{}", socket.display()), token: None };
        let status = node(&admin, common.timeout()).await.ok();
        Self { admin, status }
    }

    fn may_serve(&self, realm: &str) -> bool {
        self.status.as_ref().and_then(|status| status.realm.as_deref()).is_none_or(|own| own == realm)
    }

    pub(super) fn has_id(&self, id: &str) -> bool {
        self.status.as_ref().is_some_and(|status| status.id.node.as_deref() == Some(id))
    }

    /// Whether the program has closed its node since it was found.
    pub(crate) fn has_closed(&self) -> bool {
        self.admin.socket().is_some_and(|socket| !socket.exists())
    }

    /// Takes the first of the nodes, and tells the user which one that is.
    pub(crate) fn choose(nodes: Vec<Self>, common: &Common) -> Option<Admin> {
        let output = Output::new(common);
        let mut nodes = nodes.into_iter();
        let first = nodes.next()?;

        output.say(format_args!("asking {}", first.description()));
        for other in nodes {
            output.hint(format_args!("also on this host: {}", other.description()));
        }
        Some(first.admin)
    }

    fn description(&self) -> String {
        let address = &self.admin.address;
        let Some(status) = &self.status else { return format!("an embedded node that does not answer at {address}") };

        let realm = status.realm.as_deref().unwrap_or("?");
        format!("the embedded node {} of realm {realm} at {address}", node_name(&status.id))
    }
}
