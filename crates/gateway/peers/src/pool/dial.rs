use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{FutureExt, TryFutureExt};
use sinew_connection::End;
use sinew_link::{Address, DialError, DialProgress, Link, head_start, race};
use sinew_membership::MAX_ADDRESSES;
use sinew_wire::round_trip::patience;
use sinew_wire::{Limit, PeerId, Refusal};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::handle::Failure;
use crate::node::greet;
use crate::node::session;
use crate::realm::anchors;
use crate::realm::context::Context;
use crate::realm::info::Path;
use crate::realm::member::Member;

/// After this many direct links in a row have ended before the hello was answered, the next dial uses only the overlay.
/// A proxy may be in the way, or the peer may reject our certificate because its clock is wrong.
const CUT_SHORT: u32 = 2;

/// A failed dial whose packets took this long has probably met a full queue.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(200);

/// On a thin path, the member's addresses get this many further head starts over the overlay.
const THIN_PATH_WAITS: u32 = 3;

/// What a dial is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// There is no link: any will do.
    Any,
    /// Replace a link over this path.
    BetterThan(Path),
}

/// Dials a member, greets it, and serves the link. The pool cancels `given_up` if it no longer wants the link, but
/// never after admitting it.
pub(super) async fn run(
    context: Arc<Context>,
    member: Arc<Member>,
    dial: u64,
    goal: Goal,
    given_up: CancellationToken,
) {
    // Boxed, so that an idle link does not keep the memory of its dial.
    let dialling = Box::pin(async {
        context.make_known_to(&member.peer).await;

        let members = u32::try_from(context.members.len()).unwrap_or(u32::MAX);
        head_start(context.overlay.pause_before_link(member.peer, members)).await;

        let Ok(permit) = context.dials.acquire().await else {
            return Err(Failure::Failed("this node stops".to_owned()));
        };
        let turn = context.overlay.handshake_budget().turn().await;
        let limit = context.config.dial_timeout;
        let socket = context.socket_of(&member);
        let progress = DialProgress::default();
        let connected = tokio::time::timeout(limit, connect_now(&context, &member, socket, goal, &progress)).await;
        drop((permit, turn));

        let opened = match connected.unwrap_or_else(|_| Err(format!("no answer within {limit:?}"))) {
            Ok(link) => introduce(&context, &member, dial, link).await,
            Err(problem) => Err(Failure::Failed(problem)),
        };
        if goal == Goal::Any && matches!(opened, Ok(_) | Err(Failure::Failed(_))) {
            context.overlay.link_dialled(member.peer, opened.is_ok(), is_slow(&progress), members);
        }
        opened
    });
    let opened = tokio::select! {
        biased;
        () = given_up.cancelled() => return,
        opened = dialling => opened,
    };
    match opened {
        Ok(opened) => session::run(&context, opened).await,
        Err(failure) => context.pool.failed(member.peer, dial, failure).await,
    }
}

/// Waits for a turn in the budget of handshakes, and then returns the first link to the member, or all errors.
pub(crate) async fn connect(
    context: &Context,
    member: &Member,
    socket: Option<PathBuf>,
    goal: Goal,
) -> Result<Link, String> {
    context.make_known_to(&member.peer).await;

    let _turn = context.overlay.handshake_budget().turn().await;
    connect_now(context, member, socket, goal, &DialProgress::default()).await
}

fn is_slow(progress: &DialProgress) -> bool {
    progress.round_trip() >= SLOW_ROUND_TRIP || progress.took().is_some_and(|took| took >= 4 * SLOW_ROUND_TRIP)
}

/// Tries the member's Unix socket and the addresses in its record, and after a delay the overlay as well.
async fn connect_now(
    context: &Context,
    member: &Member,
    mut socket: Option<PathBuf>,
    goal: Goal,
    progress: &DialProgress,
) -> Result<Link, String> {
    let config = &context.config;
    let mut addresses = addresses(&member.record.load().info.data);
    if let Some(host) = context.overlay.answering_host(member.peer) {
        add_host(&mut addresses, host);
    }
    if goal == Goal::Any && member.cut_short.load(Ordering::Relaxed) >= CUT_SHORT {
        member.cut_short.store(0, Ordering::Relaxed);
        addresses.clear();
        socket = None;
    }
    // A thin link should carry one handshake for each neighbour, and not one on each plane.
    let is_neighbour = || context.overlay.neighbours().is_none_or(|neighbours| neighbours.contains(&member.peer));
    if goal == Goal::Any
        && context.overlay.is_path_thin(member.peer)
        && (context.is_direct(&member.peer) || is_neighbour())
    {
        addresses.clear();
    }
    if goal == Goal::BetterThan(Path::Tls) {
        addresses.retain(is_quic);
    }
    let may_overlay = match goal {
        Goal::Any => true,
        Goal::BetterThan(Path::Relayed) => context.is_direct(&member.peer),
        Goal::BetterThan(Path::Wss) => context.overlay_path(&member.peer) == Some(Path::Overlay),
        Goal::BetterThan(_) => false,
    };
    let wait = match context.overlay_path(&member.peer) {
        _ if addresses.is_empty() && socket.is_none() => Duration::ZERO,
        // What blocks its mesh port probably blocks these too.
        Some(Path::Relayed | Path::Wss) => config.direct_first / 4,
        // A node in the same network still answers in time.
        _ if anchors::cannot_be_dialled(&member.record.load().info) => config.direct_first / 4,
        _ => config.direct_first,
    };
    let budget = context.overlay.handshake_budget();

    // A member on a congested link needs no further handshake, and even less the detours that follow a slow one.
    // Some dials try the overlay anyway, because the member may only be far away and behind a firewall.
    let tries_anyway = rand::random_bool(0.1);
    let would_add_handshake = || {
        !addresses.is_empty()
            && context.overlay_path(&member.peer).is_none()
            && !anchors::cannot_be_dialled(&member.record.load().info)
    };
    let would_add_to_congestion = || {
        let is_congested = is_slow(progress) || context.overlay.has_answered_slowly(member.peer);
        is_congested && !tries_anyway && would_add_handshake()
    };
    let direct = dial_directly(context, member.peer, socket, &addresses, progress);
    let overlay = context.overlay.open_link(member.peer, config.dial_timeout);
    tokio::pin!(direct, overlay);
    let (mut direct_failed, mut overlay_failed) = (false, !may_overlay);
    let start = async {
        if !wait.is_zero() {
            head_start(budget.head_start(wait)).await;
        }

        // The member has answered over a slow path, which a handshake of the overlay would have to share.
        head_start(patience(wait, progress.round_trip()) - wait).await;

        // On a thin path, an answer may still be on its way. But silence is no sign of congestion: a NAT or a firewall
        // may be in the way, and the member may not know that.
        if context.overlay.is_path_thin(member.peer) && would_add_handshake() {
            head_start(THIN_PATH_WAITS * config.direct_first).await;
        }

        if would_add_to_congestion() {
            std::future::pending::<()>().await;
        }
    };
    tokio::pin!(start);
    let mut started = false;
    let mut problems = Vec::new();
    while !direct_failed || !overlay_failed {
        tokio::select! {
            biased;
            dialled = &mut direct, if !direct_failed => match dialled {
                Ok(link) => {
                    progress.took().into_iter().for_each(|took| budget.answered(took));
                    return Ok(link);
                }
                Err(error) => {
                    direct_failed = true;
                    started = true;
                    overlay_failed |= matches!(error, Some(DialError::TimedOut { .. })) && would_add_to_congestion();
                    if let Some(error) = error {
                        debug!(peer = %member.peer.short(), %error, "no direct link");
                        problems.push(error.to_string());
                    }
                }
            },
            () = &mut start, if !started => started = true,
            opened = &mut overlay, if started && !overlay_failed => match opened {
                Ok(link) => return Ok(link),
                Err(error) => {
                    overlay_failed = true;
                    debug!(peer = %member.peer.short(), %error, "no link over the overlay");
                    problems.push(error.to_string());
                }
            },
        }
    }
    Err(if problems.is_empty() { "it has no address".to_owned() } else { problems.join("; ") })
}

/// The socket of a killed node refuses at once. If it is silent, the addresses are tried after the usual stagger.
async fn dial_directly(
    context: &Context,
    peer: PeerId,
    socket: Option<PathBuf>,
    addresses: &[Address],
    progress: &DialProgress,
) -> Result<Link, Option<DialError>> {
    let stagger = context.overlay.handshake_budget().head_start(context.config.stagger);
    let stagger =
        if context.overlay.is_congested(peer) { stagger.max(context.config.direct_first * 3 / 2) } else { stagger };
    let network = context.dialer.dial_first_noting(addresses, peer, stagger, progress);
    let Some(socket) = socket else { return network.await };

    // The network's error is the one that an operator can act on.
    let local = context.dialer.dial_local_node(&socket, peer).map_err(|error| {
        debug!(peer = %peer.short(), %error, "no link through the Unix socket");
        None
    });
    let dialled = race(vec![local.boxed(), network.boxed()], stagger).await;
    dialled.map_err(|errors| errors.into_iter().flatten().next())
}

/// The addresses to dial, QUIC before TLS. Unix sockets in a record are skipped, since the member may be on another host.
pub(crate) fn addresses(texts: &[String]) -> Vec<Address> {
    let parsed = texts.iter().take(MAX_ADDRESSES).filter_map(|text| text.parse().ok());
    let (mut quic, other): (Vec<Address>, Vec<Address>) = parsed.partition(is_quic);
    quic.extend(other.into_iter().filter(|address| matches!(address, Address::Tls { .. })));
    quic
}

/// Adds the listed ports at a host where the member has answered. Behind a NAT it may not know that address. The
/// listed hosts stay ahead, because its operator may have chosen them.
fn add_host(addresses: &mut Vec<Address>, answering: IpAddr) {
    let is_remote_ip = |host: &str| host.parse::<IpAddr>().is_ok_and(|ip| !ip.is_loopback());

    for mut address in addresses.clone() {
        if let Address::Quic { host, .. } | Address::Tls { host, .. } = &mut address
            && is_remote_ip(host)
        {
            *host = answering.to_string();
        }
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }

    addresses.sort_by_key(|address| !is_quic(address));
}

const fn is_quic(address: &Address) -> bool {
    matches!(address, Address::Quic { .. })
}

/// Whether the member has a QUIC address.
pub(super) fn has_quic(member: &Member) -> bool {
    addresses(&member.record.load().info.data).first().is_some_and(is_quic)
}

/// Exchanges hello and answer, then asks the pool to admit the link.
async fn introduce(
    context: &Arc<Context>,
    member: &Arc<Member>,
    dial: u64,
    link: Link,
) -> Result<session::Opened, Failure> {
    let peer = member.peer;
    let mut greeting = context.greeting(link);
    let info = context.link_info(&greeting, true);
    context.pool.reached(peer, dial).await;
    let (epoch, position) = match greet::say_hello(&mut greeting, context).await {
        Ok(accepted) => {
            member.cut_short.store(0, Ordering::Relaxed);
            accepted
        }
        Err(End::Goodbye(Refusal::Replaced)) => return Err(Failure::Yielded),
        Err(full @ End::Goodbye(Refusal::Limit { limit: Limit::Peers, .. })) => {
            return Err(Failure::Full(full.to_string()));
        }
        Err(error) => {
            debug!(peer = %peer.short(), %error, "a node did not accept our link");
            if info.path.is_direct() && !matches!(error, End::Goodbye(_)) {
                member.cut_short.fetch_add(1, Ordering::Relaxed);
            }
            return Err(Failure::Failed(error.to_string()));
        }
    };
    if epoch != member.epoch {
        // It has restarted, and its new record has not arrived yet.
        greeting.refuse(Refusal::Replaced).await;
        return Err(Failure::Failed("it has restarted".to_owned()));
    }
    match context.pool.accepted(peer, dial, info).await {
        Ok(admission) => {
            Ok(session::Opened { member: Arc::clone(member), admission, greeting, position: Some(position) })
        }
        Err(refusal) => {
            greeting.refuse(refusal).await;
            Err(Failure::Yielded)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quic_goes_first_and_unusable_addresses_are_skipped() {
        let texts = ["tls://10.0.0.1:1", "nonsense", "unix:///x", "quic://10.0.0.1:2", "quic://[::1]:3"];
        let dialled: Vec<String> = addresses(&texts.map(str::to_owned)).iter().map(Address::to_string).collect();
        assert_eq!(dialled, ["quic://10.0.0.1:2", "quic://[::1]:3", "tls://10.0.0.1:1"]);
    }
}
