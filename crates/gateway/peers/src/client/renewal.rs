//! Takes the newer tokens of a connected client.

use std::sync::Arc;
use std::time::Duration;

use sinew_access::{Login, Refusal};
use sinew_connection::{End, Outgoing};
use sinew_wire::{Control, Features, SecretLogin};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tracing::info;

use crate::client::context::Context;
use crate::client::table::Client;

/// The least time between two renewals of a client, since other permissions make the node rebuild its routes.
const PAUSE: Duration = Duration::from_millis(200);

/// A task of its own, because a token may have to wait for its provider's keys.
pub(crate) struct Renewal {
    tokens: mpsc::Sender<SecretLogin>,
    _task: AbortOnDropHandle<()>,
}

impl Renewal {
    /// `None` for a client that has no token to renew. Call it after the welcome is queued.
    pub(crate) fn start(
        context: &Arc<Context>,
        client: &Arc<Client>,
        outgoing: &Arc<Outgoing>,
        features: Features,
    ) -> Option<Self> {
        context.token_holders.time_left(client).filter(|_| features.contains(Features::RENEWAL))?;

        let (tokens, offered) = mpsc::channel(1);
        let task = tokio::spawn(run(Arc::clone(context), Arc::clone(client), Arc::clone(outgoing), offered));
        Some(Self { tokens, _task: AbortOnDropHandle::new(task) })
    }

    /// Fails if the client has not waited for the answer to its last token.
    pub(crate) fn offer(&self, token: SecretLogin) -> Result<(), End> {
        self.tokens.try_send(token).map_err(|_| End::violation("a token before the answer to the last one"))
    }
}

async fn run(
    context: Arc<Context>,
    client: Arc<Client>,
    outgoing: Arc<Outgoing>,
    mut offered: mpsc::Receiver<SecretLogin>,
) {
    let mut refusal: Option<Refusal> = None;
    loop {
        let left = context.token_holders.time_left(&client).unwrap_or_default();
        outgoing.control(&Control::TokenExpires { in_ms: left.as_millis() as u64, refusal: refusal.map(Into::into) });

        tokio::time::sleep(PAUSE).await;
        let Some(token) = offered.recv().await else { return };

        // Boxed, so that an idle client keeps no room for it.
        refusal = Box::pin(renew(&context, &client, &token.secret)).await.err();
        if let Some(reason) = refusal {
            info!(session = client.session, %reason, "token not renewed");
        }
    }
}

async fn renew(context: &Context, client: &Arc<Client>, secret: &str) -> Result<(), Refusal> {
    let verified = context.config.access.tokens.verify(secret).await.unwrap_or(Err(Refusal::Token("is no JWT")));
    let login = match &verified {
        Ok(token) => token.login(),
        Err(refusal) => Login::Rejected(*refusal),
    };

    if client.admission.renew(&login)? {
        context.pubsub.permit_changed();
        context.calls.recheck();
        context.monitor.wake_all();
    }

    context.token_holders.watch(client, Some(verified?.validity));
    Ok(())
}
