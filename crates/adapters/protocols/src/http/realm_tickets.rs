//! Makes a ticket valid on every node. It names the node that holds its login, and the others ask that one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_peers::{AskError, Effort, Exchange, Mesh, Subject};
use sinew_wire::PeerId;
use tokio::sync::Semaphore;

use super::tickets::{Target, Tickets};
use crate::context::Context;
use crate::session::Credentials;

const SUBJECT: Subject = Subject { channel: "tickets", step: Duration::from_secs(5), max_answering: 256 };
const EFFORT: Effort = Effort { attempts: 3, deadline: Duration::from_secs(5) };

/// Anybody can make up a ticket. Further requests wait within the deadline.
const MAX_ASKING: usize = 32;

/// Room for a URL or a login with the escapes of JSON.
const MAX_MESSAGE_BYTES: usize = 128 << 10;

pub(super) struct RealmTickets {
    pub(super) own: Arc<Tickets>,
    node: PeerId,
    mesh: Option<Mesh>,
    asking: Semaphore,
}

impl RealmTickets {
    /// Starts answering other nodes.
    pub(super) fn start(context: &Context) -> Self {
        let own = Arc::<Tickets>::default();
        let mesh = context.gateway.services().mesh;
        if let Some(mesh) = &mesh {
            let own = Arc::clone(&own);
            mesh.answer(SUBJECT, move |exchange| answer(exchange, Arc::clone(&own)));
        }

        Self { own, node: context.limits.node, mesh, asking: Semaphore::new(MAX_ASKING) }
    }

    /// `owner` is the id of the login.
    pub(super) fn issue(&self, url: &str, owner: Option<PeerId>, login: Credentials) -> String {
        format!("{}-{}", self.own.issue(url, owner, login, Instant::now()), self.node)
    }

    /// `None` also if the ticket's node does not answer: a new ticket is the remedy in either case. Cancel safe.
    pub(super) async fn login(&self, ticket: &str, url: &str) -> Option<Credentials> {
        let (secret, node) = ticket.split_once('-')?;
        let node: PeerId = node.parse().ok()?;
        if node == self.node {
            return self.own.login(secret, &Target::of(url), Instant::now());
        }

        let mesh = self.mesh.as_ref()?;
        mesh.ask(node, SUBJECT, EFFORT, || self.ask(mesh, node, [secret, url])).await.ok()?
    }

    async fn ask(&self, mesh: &Mesh, node: PeerId, question: [&str; 2]) -> Result<Option<Credentials>, AskError> {
        let _place = self.asking.acquire().await;
        let mut exchange = mesh.exchange(node, SUBJECT).await?;

        exchange.send(serde_json::to_vec(&question).map_err(AskError::unusable)?.into()).await?;
        serde_json::from_slice(&exchange.receive(MAX_MESSAGE_BYTES).await?).map_err(AskError::unusable)
    }
}

async fn answer(mut exchange: Exchange, tickets: Arc<Tickets>) -> Result<(), AskError> {
    let question = exchange.receive(MAX_MESSAGE_BYTES).await?;
    let [secret, url]: [String; 2] = serde_json::from_slice(&question).map_err(AskError::unusable)?;

    let login = tickets.login(&secret, &Target::of(&url), Instant::now());
    exchange.send(serde_json::to_vec(&login).map_err(AskError::unusable)?.into()).await?;
    exchange.finish().await;
    Ok(())
}
