//! From a new connection on a listener to the session of a client or of a node.

pub(crate) mod admission;
pub(crate) mod limiter;

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_connection::{End, Greeting};
use sinew_link::{Incoming, LinkError, Listener};
use sinew_observe::{Beats, CloseReason};
use sinew_wire::{Hello, Limit, Refusal};
use tokio::time::{timeout, timeout_at};
use tracing::{debug, warn};

use self::admission::{Admitted, admit};
use self::limiter::{HandshakeLimiter, Queued};
use crate::client::context::Context;
use crate::client::session;
use crate::client::table::{Client, ClientSlot};

/// Pause after a failed accept (no file descriptors left, say), so that a lasting error does not burn a core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How long a client waits at a full node that has found dead clients. Their pings have to time out first.
const DEAD_CLIENT_WAIT: Duration = Duration::from_millis(2_600);

/// How long it waits otherwise. A client that has just left needs a moment to free its slot.
const SLOT_WAIT: Duration = Duration::from_millis(100);

/// How often the log says that connections are refused.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// Accepts connections until the gateway drains, and spawns a task for each.
pub(crate) async fn accept(mut listener: Listener, context: Arc<Context>, mut beats: Beats) {
    let limiter = HandshakeLimiter::new(context.config.max_pending_handshakes);
    let mut warned: Option<Instant> = None;
    loop {
        let incoming = tokio::select! {
            biased;
            () = context.draining.cancelled() => return,
            // Ahead of the listener, which may always be ready.
            () = beats.due() => {
                beats.beat().await;
                continue;
            }
            incoming = listener.accept() => incoming,
        };
        match incoming {
            Ok(incoming) => match limiter.enqueue(incoming.ip()) {
                Some(queued) => drop(context.tasks.spawn(serve(Box::new(incoming), queued, Arc::clone(&context)))),
                None => {
                    if warned.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
                        warned = Some(Instant::now());
                        let limit = context.config.max_pending_handshakes;
                        warn!(listener = %listener.address(), remote = incoming.remote(), limit, "connections are refused: too many wait for a handshake (limits.max_pending_handshakes)");
                    }
                    refuse_overloaded(incoming, &context);
                }
            },
            Err(error) => {
                warn!(listener = %listener.address(), %error, "accepting a link failed");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

fn refuse_overloaded(incoming: Incoming, context: &Context) {
    context.metrics.limit_refused(Limit::PendingHandshakes).inc();
    incoming.refuse();
}

async fn serve(incoming: Box<Incoming>, queued: Queued, context: Arc<Context>) {
    // Boxed, so that an idle session does not keep the memory of its handshake.
    let greeted = tokio::select! {
        () = context.draining.cancelled() => return,
        greeted = Box::pin(greet(*incoming, queued, &context)) => greeted,
    };
    let Some((greeting, hello)) = greeted else { return };
    let session = context.clients.next_session();
    let refusal = match (admit(&hello, session, &context.config), &context.mesh) {
        (Ok(Admitted::Client(welcome)), _) => match slot(Client::new(session, &greeting, hello), &context).await {
            Some(slot) => return session::run(greeting, welcome, slot, context).await,
            None => Refusal::Limit { limit: Limit::Clients, allowed: context.config.max_clients as u64 },
        },
        (Ok(Admitted::Node), Some(mesh)) => return drop(mesh.accept(*greeting, hello)),
        (Ok(Admitted::Node), None) => Refusal::Denied("this node has no mesh".to_owned()),
        (Err(refusal), _) => refusal,
    };
    Box::pin(refuse(*greeting, refusal, &context)).await;
}

/// Runs the transport's handshake and reads the hello. On failure it counts the cause and returns `None`.
async fn greet(incoming: Incoming, queued: Queued, context: &Context) -> Option<(Box<Greeting>, Hello)> {
    let (limit, remote) = (context.config.handshake_timeout, incoming.remote().to_owned());
    let failed = |error: LinkError| {
        context.metrics.handshakes_failed.inc();
        if matches!(error, LinkError::HandshakeTimeout(_)) {
            context.metrics.limit_refused(Limit::HandshakeTime).inc();
        }
        debug!(%remote, %error, "handshake failed");
    };
    let timed_out = |_| failed(LinkError::HandshakeTimeout(limit));
    timeout(limit, incoming.spoken()).await.map_err(timed_out).ok()?;
    // The dialer has a timeout too. After half of it, a retry is more likely to succeed than this attempt.
    let Ok(permit) = timeout(limit / 2, queued.acquire()).await else {
        refuse_overloaded(incoming, context);
        return None;
    };
    let deadline = tokio::time::Instant::now() + limit;
    let link = timeout_at(deadline, incoming.establish()).await.map_err(timed_out).ok()?.map_err(failed).ok()?;
    let mut greeting = Box::new(Greeting::new(link, limit));
    let hello = timeout_at(deadline, greeting.read_hello()).await;
    drop(permit);
    match hello {
        Ok(Ok(hello)) => return Some((greeting, hello)),
        Ok(Err(End::Broken(error))) => failed(error),
        Err(_) | Ok(Err(End::Silent(_))) => {
            let refusal = Refusal::Limit { limit: Limit::HandshakeTime, allowed: limit.as_millis() as u64 };
            refuse(*greeting, refusal, context).await;
        }
        Ok(Err(end)) => refuse(*greeting, end.goodbye(), context).await,
    }
    None
}

/// Takes one of the `max_clients` slots. A full node first looks for clients that died unnoticed.
async fn slot(client: Arc<Client>, context: &Context) -> Option<ClientSlot> {
    if let Some(slot) = context.clients.take(&client) {
        return Some(slot);
    }
    let _waiting = context.clients.may_wait()?;
    let limit = if context.monitor.find_dead().await { DEAD_CLIENT_WAIT } else { SLOT_WAIT };
    context.clients.wait(&client, limit).await
}

async fn refuse(greeting: Greeting, reason: Refusal, context: &Context) {
    debug!(remote = greeting.remote, %reason, "refused");
    context.metrics.handshakes_failed.inc();
    context.metrics.link_closed(CloseReason::from(&reason)).inc();
    greeting.refuse(context.counted(reason)).await;
}
