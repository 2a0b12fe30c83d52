use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::realm::{LinkFacts, Mesh};
use bytes::BytesMut;
use sinew_link::{Fill, Incoming, Link, LinkError, LinkReader, LinkWriter, Listener};
use sinew_observe::{Beats, CloseReason};
use sinew_wire::{Control, FrameKind, Goodbye, Hello, Limit, Refusal, encode_control};
use tokio::time::{timeout, timeout_at};
use tracing::{debug, warn};

use crate::client::admission::{self, Admitted};
use crate::client::door::{Door, Place};
use crate::client::gateway::Context;
use crate::client::roster::{Member, Seat};
use crate::client::session::{self, Parts};

/// Pause after a failed accept (no file descriptors left, say), so that a lasting error does not burn a core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How long a client waits for a seat when there are dead ones, which may have to leave a ping unanswered first, and when there are
/// none: one that has just left needs a moment to give its seat back.
const BURIAL: Duration = Duration::from_millis(2_600);
const FAREWELL: Duration = Duration::from_millis(100);

/// How often the log says that connections are refused.
const TELL_AGAIN: Duration = Duration::from_secs(60);

/// Accepts until the gateway drains. Handshakes run beside it, at most so many at once.
pub(crate) async fn accept(mut listener: Listener, context: Arc<Context>, mut beats: Beats) {
    let door = Door::new(context.config.max_pending_handshakes);
    let mut told: Option<Instant> = None;
    loop {
        let incoming = tokio::select! {
            biased;
            () = context.draining.cancelled() => return,
            // Before the listener, which may have somebody at the door all the time.
            () = beats.due() => {
                beats.beat().await;
                continue;
            }
            incoming = listener.accept() => incoming,
        };
        match incoming {
            Ok(incoming) => match door.enter(incoming.ip()) {
                Some(place) => meet(incoming, place, &context),
                None => {
                    if told.is_none_or(|at| at.elapsed() >= TELL_AGAIN) {
                        told = Some(Instant::now());
                        let limit = context.config.max_pending_handshakes;
                        warn!(listener = %listener.address(), remote = incoming.remote(), limit, "connections are refused: too many wait for a handshake (limits.max_pending_handshakes)");
                    }
                    no_turn(incoming, &context);
                }
            },
            Err(error) => {
                warn!(listener = %listener.address(), %error, "accepting a link failed");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

fn no_turn(incoming: Incoming, context: &Context) {
    context.metrics.limit_refused(Limit::PendingHandshakes).inc();
    incoming.refuse();
}

fn meet(incoming: Incoming, place: Place, context: &Arc<Context>) {
    let context = Arc::clone(context);
    context.tasks.clone().spawn(async move {
        let remote = incoming.remote().to_owned();
        let admitted = tokio::select! {
            () = context.draining.cancelled() => return,
            admitted = in_turn(incoming, place, &context) => admitted,
        };
        match admitted {
            Ok(Met::Client(parts)) => match seat(&parts.member, &context).await {
                Some(seat) => session::run(*parts, seat, context).await,
                None => {
                    let allowed = context.config.max_clients as u64;
                    turn_away(parts.writer, Refusal::Limit { limit: Limit::Clients, allowed }, &remote, &context).await;
                }
            },
            Ok(Met::Node(node)) => node.hand_over(),
            Err(Failed::NoTurn(incoming)) => no_turn(*incoming, &context),
            Err(Failed::Link(error)) => {
                context.metrics.handshakes_failed.inc();
                if matches!(error, LinkError::HandshakeTimeout(_)) {
                    context.metrics.limit_refused(Limit::HandshakeTime).inc();
                }
                debug!(%remote, %error, "handshake failed");
            }
            Err(Failed::Refused(link, reason)) => turn_away(*link, reason, &remote, &context).await,
        }
    });
}

/// Waits for a turn, and shakes hands. A dialer does not wait for ever either: who gets no turn in half of its time is better
/// off trying again.
async fn in_turn(incoming: Incoming, place: Place, context: &Arc<Context>) -> Result<Met, Failed> {
    let limit = context.config.handshake_timeout;
    if timeout(limit, incoming.spoken()).await.is_err() {
        return Err(LinkError::HandshakeTimeout(limit).into());
    }
    match timeout(limit / 2, place.turn()).await {
        Ok(_turn) => introduce(incoming, context).await,
        Err(_) => Err(Failed::NoTurn(Box::new(incoming))),
    }
}

/// Who was introduced.
enum Met {
    Client(Box<Parts>),
    Node(Box<Node>),
}

/// Another node, which is the mesh's to serve.
struct Node {
    mesh: Mesh,
    halves: (LinkReader, LinkWriter),
    facts: LinkFacts,
    hello: Hello,
}

impl Node {
    /// The mesh drains its links after the clients are gone: this one is no business of the gateway's any more.
    fn hand_over(self) {
        let Self { mesh, halves, facts, hello } = self;
        tokio::spawn(async move { mesh.accept(halves, facts, hello).await });
    }
}

enum Failed {
    NoTurn(Box<Incoming>),
    Link(LinkError),
    Refused(Box<LinkWriter>, Refusal),
}

impl From<LinkError> for Failed {
    fn from(error: LinkError) -> Self {
        Self::Link(error)
    }
}

/// Handshake and hello, within the time for both; admission.
async fn introduce(incoming: Incoming, context: &Arc<Context>) -> Result<Met, Failed> {
    let limit = context.config.handshake_timeout;
    let deadline = tokio::time::Instant::now() + limit;
    let too_late = |_| LinkError::HandshakeTimeout(limit);
    let link: Link = timeout_at(deadline, incoming.establish()).await.map_err(too_late)??;
    let (peer, transport, remote) = (link.peer(), link.transport(), link.remote().to_owned());
    let (mut reader, writer) = link.split();
    let hello = match timeout_at(deadline, read_hello(&mut reader)).await {
        Ok(Ok(Ok(hello))) => hello,
        Ok(Ok(Err(refusal))) => return Err(Failed::Refused(Box::new(writer), refusal)),
        Ok(Err(error)) => return Err(error.into()),
        Err(_) => {
            let refusal = Refusal::Limit { limit: Limit::HandshakeTime, allowed: limit.as_millis() as u64 };
            return Err(Failed::Refused(Box::new(writer), refusal));
        }
    };
    let session = context.roster.next_session();
    let welcome = match admission::admit(&hello, session, &context.config) {
        Ok(Admitted::Client(welcome)) => welcome,
        Ok(Admitted::Node) => {
            let Some(mesh) = context.mesh.clone() else {
                let refusal = Refusal::Denied("this node stays alone".to_owned());
                return Err(Failed::Refused(Box::new(writer), refusal));
            };
            let facts = LinkFacts { peer, transport, remote };
            return Ok(Met::Node(Box::new(Node { mesh, halves: (reader, writer), facts, hello })));
        }
        Err(refusal) => return Err(Failed::Refused(Box::new(writer), refusal)),
    };
    let member = Arc::new(Member {
        session,
        peer,
        name: hello.name,
        transport,
        remote,
        instance: hello.instance,
        since: Instant::now(),
        subscriptions: parking_lot::Mutex::default(),
    });
    Ok(Met::Client(Box::new(Parts { reader, writer, welcome, member })))
}

/// A seat for a client. Where all are taken, those of clients that are dead and were not missed yet become free first.
async fn seat(member: &Arc<Member>, context: &Context) -> Option<Seat> {
    if let Some(seat) = context.roster.take(member) {
        return Some(seat);
    }
    let _place = context.roster.may_wait()?;
    let patience = if context.watch.find_dead().await { BURIAL } else { FAREWELL };
    context.roster.wait(member, patience).await
}

/// The first frame, which has to be a hello. A garbled one is refused in words; the outer error is a broken link.
async fn read_hello(reader: &mut LinkReader) -> Result<Result<Hello, Refusal>, LinkError> {
    let protocol = |text: &str| Ok(Err(Refusal::Protocol(text.to_owned())));
    match reader.fill().await {
        Ok(Fill::Frames) => {}
        Ok(Fill::End) => return protocol("the link ended before the hello"),
        Err(LinkError::Frame(error)) => return Ok(Err(error.into())),
        Err(error) => return Err(error),
    }
    let frame = match reader.next_frame() {
        Ok(Some(frame)) => frame,
        Ok(None) => return protocol("the link ended before the hello"),
        Err(LinkError::Frame(error)) => return Ok(Err(error.into())),
        Err(error) => return Err(error),
    };
    if frame.kind != FrameKind::Control {
        return protocol("the first frame is not a hello");
    }
    match Control::decode(frame.body) {
        Ok(Control::Hello(hello)) => Ok(Ok(hello)),
        Ok(_) => protocol("the first frame is not a hello"),
        Err(error) => Ok(Err(error.into())),
    }
}

/// Says why, and ends the link.
async fn turn_away(writer: LinkWriter, reason: Refusal, remote: &str, context: &Context) {
    debug!(remote, %reason, "refused");
    context.metrics.handshakes_failed.inc();
    context.metrics.link_closed(CloseReason::from(&reason)).inc();
    if let Refusal::Limit { limit, .. } = &reason {
        context.metrics.limit_refused(*limit).inc();
    }
    let mut frame = BytesMut::new();
    encode_control(&Control::Goodbye(Goodbye { reason }), &mut frame);
    let goodbye = writer.finish(vec![frame.freeze()]);
    // Whether it arrives is the peer's business: who does not read it in time is gone all the same.
    if timeout(context.config.handshake_timeout, goodbye).await.is_err() {
        debug!("a refused peer did not read the reason");
    }
}
