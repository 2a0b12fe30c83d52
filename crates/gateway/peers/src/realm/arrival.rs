//! Makes a new node known to its whole realm as soon as something depends on that.
//!
//! Until then, a large realm may spread the news of the node slowly, together with that of other joins.

use std::sync::Arc;
use std::time::Duration;

use sinew_wire::PeerId;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::realm::context::Context;
use crate::realm::driver::Command;

/// While further nodes keep joining, a settle never completes. NATS clients give up on a node after 2 s.
const SETTLE_TIME: Duration = Duration::from_millis(1_500);

#[derive(Debug, Default)]
pub(crate) struct Arrival {
    wanted: CancellationToken,
    known: CancellationToken,
}

impl Arrival {
    /// Lets the news of this node travel at full speed.
    pub(crate) fn hurry(&self) {
        self.wanted.cancel();
    }

    /// Also waits until the members that have held that news back have it. Cancel safe.
    pub(crate) async fn make_known(&self) {
        if !self.known.is_cancelled() {
            self.hurry();
            let _busy = timeout(SETTLE_TIME, self.known.cancelled()).await;
        }
    }
}

/// Call it before a dial, because a member admits only the nodes that it knows. A connected member knows this node.
pub(crate) async fn make_known_to(context: &Context, peer: &PeerId) {
    if !context.arrival.known.is_cancelled() && context.overlay_path(peer).is_none() {
        context.arrival.make_known().await;
    }
}

pub(crate) async fn run(context: Arc<Context>, commands: mpsc::Sender<Command>) {
    let _known = context.arrival.known.clone().drop_guard();
    context.arrival.wanted.cancelled().await;

    let (answer, settled) = oneshot::channel();
    let _stopped = commands.send(Command::Hurry { limit: SETTLE_TIME, answer }).await;
    let _needless = settled.await;
}
