//! From a new connection on a listener to the session of a client or of a node.

pub(crate) mod admission;
pub(crate) mod arrival;
pub(crate) mod limiter;
pub(crate) mod login;
pub(crate) mod web_client;

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_admission::message::CHANNEL as ACCESS_CHANNEL;
use sinew_connection::{End, Greeting};
use sinew_join::{EMBEDDED_JOIN_TIMEOUT, SDK_JOIN_TIMEOUT};
use sinew_link::{Incoming, LinkError, Listener};
use sinew_observe::{Beats, CloseReason};
use sinew_wire::{Hello, Limit, Refusal, Role};
use tokio::time::{timeout, timeout_at};
use tracing::{debug, warn};

use self::admission::{Admitted, admit};
use self::arrival::Arrival;
use self::limiter::{HandshakeLimiter, HandshakePermit, Queued};
use crate::client::context::Context;
use crate::client::entry::ClientEntry;
use crate::client::session;
use crate::client::table::ClientSlot;

/// The channel that a leaf realm opens to its hub. It logs in like a client.
pub const UPLINK_CHANNEL: &str = "uplink";

/// Takes a leaf that has logged in, and whose channel is not accepted yet. It must not block.
pub type OnLeaf = Arc<dyn Fn(Box<Greeting>, ClientEntry) + Send + Sync>;

/// Pause after a failed accept (no file descriptors left, say), so that a lasting error does not burn a core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How often the log says that connections are refused.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// Accepts connections until the gateway drains, and spawns a task for each.
pub(crate) async fn accept(mut listener: Listener, context: Arc<Context>, on_leaf: OnLeaf, mut beats: Beats) {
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
                Some(queued) => drop(context.tasks.spawn(serve(
                    Box::new(incoming),
                    queued,
                    Arc::clone(&context),
                    Arc::clone(&on_leaf),
                ))),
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

pub(crate) async fn serve(incoming: Box<Incoming>, queued: Queued, context: Arc<Context>, on_leaf: OnLeaf) {
    // Boxed, so that an idle session does not keep the memory of its handshake.
    let greeted = tokio::select! {
        () = context.draining.cancelled() => return,
        greeted = Box::pin(greet(*incoming, queued, &context)) => greeted,
    };
    let Some((mut greeting, hello, permit)) = greeted else { return };
    let mut permit = Some(permit);
    let session = context.clients.next_session();
    let refusal = match (admit(&hello, session, &context.config), &context.mesh) {
        (Ok(Admitted::Client(welcome)), _) => {
            match Box::pin(enter(&mut greeting, hello, (session, "sinew"), Arrival::Link, permit.take(), &context))
                .await
            {
                Ok(slot) => return session::run(greeting, welcome, slot, context).await,
                Err(refusal) => refusal,
            }
        }
        (Ok(Admitted::Node), _) if hello.role == Role::Channel && hello.name == ACCESS_CHANNEL => {
            return context.config.access.accept(greeting, hello.features);
        }
        (Ok(Admitted::Node), _) if hello.role == Role::Channel && hello.name == UPLINK_CHANNEL => {
            match Box::pin(enter(&mut greeting, hello, (session, "leaf"), Arrival::Link, permit.take(), &context)).await
            {
                Ok(slot) => return on_leaf(greeting, ClientEntry::new(&context, slot)),
                Err(refusal) => refusal,
            }
        }
        (Ok(Admitted::Node), Some(mesh)) => return drop(mesh.accept(*greeting, hello)),
        (Ok(Admitted::Node), None) => Refusal::no_mesh(),
        (Err(refusal), _) => refusal,
    };
    drop(permit);
    Box::pin(refuse(*greeting, refusal, &context)).await;
}

/// Runs the transport's handshake and reads the hello. On failure it counts the cause and returns `None`.
async fn greet(
    mut incoming: Incoming,
    queued: Queued,
    context: &Context,
) -> Option<(Box<Greeting>, Hello, HandshakePermit)> {
    let (limit, remote) = (context.config.handshake_timeout, incoming.remote().to_owned());
    let failed = |error: LinkError| count_failure(&error, &remote, context);
    let timed_out = |_| failed(LinkError::HandshakeTimeout(limit));
    if !timeout(limit, incoming.spoken()).await.map_err(timed_out).ok()?.map_err(failed).ok()? {
        return None;
    }
    // The dialer has a timeout too. After half of it, a retry is more likely to succeed than this attempt.
    let Ok(permit) = timeout(limit / 2, queued.acquire()).await else {
        refuse_overloaded(incoming, context);
        return None;
    };
    let deadline = tokio::time::Instant::now() + limit;
    let link = incoming.establish().await.map_err(failed).ok()?;
    let mut greeting = Box::new(Greeting::new(link, limit));
    // A far peer gets more time.
    let hello = timeout_at(deadline + (greeting.timeout() - limit), greeting.read_hello()).await;
    let end = match hello.unwrap_or(Err(End::Silent(limit))) {
        Ok(hello) => return Some((greeting, hello, permit)),
        Err(end) => end,
    };
    drop(permit);
    turn_away(*greeting, end, context).await;
    None
}

fn count_failure(error: &LinkError, remote: &str, context: &Context) {
    if matches!(error, LinkError::ForOverlay) {
        return;
    }
    context.metrics.handshakes_failed.inc();
    if matches!(error, LinkError::HandshakeTimeout(_)) {
        context.metrics.limit_refused(Limit::HandshakeTime).inc();
    }
    debug!(%remote, %error, "handshake failed");
}

/// Closes a link that has brought no valid hello.
async fn turn_away(greeting: Greeting, end: End, context: &Context) {
    match end {
        End::Broken(error) => count_failure(&error, &greeting.remote, context),
        End::Silent(_) => {
            let allowed = context.config.handshake_timeout.as_millis() as u64;
            refuse(greeting, Refusal::Limit { limit: Limit::HandshakeTime, allowed }, context).await;
        }
        end => refuse(greeting, end.goodbye(), context).await,
    }
}

/// Logs a client in and takes its slot.
async fn enter(
    greeting: &mut Greeting,
    hello: Hello,
    session: (u64, &'static str),
    arrival: Arrival<'_>,
    handshake: Option<HandshakePermit>,
    context: &Context,
) -> Result<ClientSlot, Refusal> {
    let login = async {
        context.streams_opened().await;
        login::login(context, greeting, hello, session, arrival).await
    };
    let client = context.draining.run_until_cancelled(login).await.ok_or(Refusal::Draining)??;
    drop(handshake);

    // Without the handshake's permit, which the other nodes need in order to reach this one.
    if let Some(mesh) = &context.mesh {
        // The program that embeds this node has no other node to turn to, so it waits for a slow join.
        let is_embedded = greeting.transport == sinew_link::Transport::Memory;
        if !is_embedded {
            mesh.note_outside_client();
        }

        let joined = async {
            if is_embedded {
                let join = async {
                    mesh.joined(SDK_JOIN_TIMEOUT).await;
                    mesh.finish_joining().await;
                };
                let _endless = timeout(EMBEDDED_JOIN_TIMEOUT, join).await;
            } else {
                tokio::join!(mesh.make_known(), mesh.joined(SDK_JOIN_TIMEOUT));
            }
        };
        context.draining.run_until_cancelled(joined).await.ok_or(Refusal::Draining)?;

        // The nodes that it has met may hold a store.
        context.draining.run_until_cancelled(context.streams_opened()).await.ok_or(Refusal::Draining)?;
    }

    let seat = client.admission.connect(client.instance)?;
    context
        .slot(client)
        .await
        .map(|slot| slot.with(seat))
        .ok_or(Refusal::Limit { limit: Limit::Clients, allowed: context.config.max_clients as u64 })
}

async fn refuse(greeting: Greeting, reason: Refusal, context: &Context) {
    debug!(remote = greeting.remote, %reason, "refused");
    context.metrics.handshakes_failed.inc();
    context.metrics.link_closed(CloseReason::from(&reason)).inc();
    greeting.refuse(context.counted(reason)).await;
}
