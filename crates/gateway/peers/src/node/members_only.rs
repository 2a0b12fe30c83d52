//! Accepts links on the sockets that serve only members: the Unix socket for the nodes of this host, and the overlay's.

use std::sync::Arc;
use std::time::Duration;

use sinew_connection::Greeting;
use sinew_link::{AcceptError, Incoming, Listener};
use sinew_wire::{Hello, Refusal, Role};
use tracing::{debug, warn};

use crate::node::{accept, channel};
use crate::realm::context::Context;

/// The pause after a failed accept, so that a lasting lack of file descriptors does not burn a core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Runs until the mesh stops, and then removes the socket. The listener bounds the pending handshakes.
pub(crate) async fn listen(context: Arc<Context>, mut listener: Listener) {
    while let Some(accepted) = context.stop.run_until_cancelled(listener.accept()).await {
        match accepted {
            Ok(incoming) => drop(context.tasks.spawn(serve(Arc::clone(&context), incoming))),
            Err(AcceptError::Closed) => return,
            Err(error) => {
                warn!(listener = %listener.address(), %error, "accepting a link failed");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve(context: Arc<Context>, incoming: Incoming) {
    // Boxed, so that an idle link does not keep the memory of its handshake.
    let greeted = Box::pin(context.stop.run_until_cancelled(greet(&context, incoming))).await;

    if let Some((greeting, hello)) = greeted.flatten() {
        accept::serve(context, greeting, hello).await;
    }
}

async fn greet(context: &Context, incoming: Incoming) -> Option<(Greeting, Hello)> {
    // Not counted as a failure, because other nodes connect and hang up to learn whether this one is running.
    let link = incoming.establish().await.inspect_err(|error| debug!(%error, "no link on a socket for nodes")).ok()?;
    let (greeting, hello) = accept::read_hello(context, link).await?;

    if is_for_nodes(&hello) {
        return Some((greeting, hello));
    }

    context.counters.hellos_refused.inc();
    greeting.refuse(Refusal::Denied("this socket serves only links between nodes".to_owned())).await;
    None
}

/// A client or a request about the access list would have the rights of the node's owner on a Unix socket. And the
/// overlay's sockets may be public while the listeners for clients are not.
fn is_for_nodes(hello: &Hello) -> bool {
    hello.role == Role::Node || (hello.role == Role::Channel && !channel::needs_listener(&hello.name))
}
