//! Looks after the calls with a member from the end of one link to the start of the next.

use std::sync::Arc;
use std::time::Duration;

use sinew_connection::End;
use sinew_link::LinkError;
use sinew_overlay::Path;
use sinew_wire::Refusal;
use tracing::info;

use crate::node::port::Port;
use crate::realm::call_session::CallSession;
use crate::realm::context::Context;
use crate::realm::member::Member;

/// How long calls wait for a new link. The membership gives up much sooner, but also on a node whose relay restarts.
const PATIENCE: Duration = Duration::from_secs(60);

/// The outage is measured in these steps, so that time in which this node was stopped does not count.
const STEP: Duration = Duration::from_millis(100);

/// What the end of a link says about its peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    /// One of the nodes has closed the link, for example because it has a better one.
    Planned,
    /// Nothing has arrived for too long.
    Silence,
    /// The path has failed.
    Broken,
    /// The peer's host has closed the link, or something in between has. The membership will tell which.
    HungUp,
    /// One of the nodes is dead, shuts down or has broken the protocol.
    Final,
}

impl Loss {
    pub(super) const fn of(end: &End, path: Path) -> Self {
        match end {
            End::Refused(_) | End::Closed(Refusal::Draining) | End::Goodbye(Refusal::Draining) => Self::Final,
            End::Closed(_) | End::Goodbye(_) => Self::Planned,
            End::Silent(_) => Self::Silence,
            End::Broken(LinkError::TimedOut | LinkError::Transport(_)) => Self::Broken,
            End::Eof | End::Broken(_) if path.is_direct() => Self::HungUp,
            End::Eof | End::Broken(_) => Self::Broken,
        }
    }
}

/// Keeps the calls of a link that has ended for the next one, or ends them.
pub(super) fn begin(
    context: &Arc<Context>,
    member: &Arc<Member>,
    calls: CallSession,
    loss: Loss,
    (path, port): (Path, Option<Port>),
) {
    let Some(outage) = member.call_slot.park(calls, loss != Loss::Final) else { return };

    let (shared, member) = (Arc::clone(context), Arc::clone(member));
    context.tasks.spawn(async move {
        tokio::select! {
            biased;
            () = watch(&shared, &member, outage, loss, path) => {}
            Some(()) = refusal(&shared, &member, port) => {
                info!(peer = %member.peer.short(), "a node is down and its port is closed: the calls with it end");
                shared.counters.calls_abandoned.inc();
                member.call_slot.abandon(outage);
            }
        }
    });
}

/// Waits until the membership has declared the member down, and its port refuses. Neither is enough alone: a frozen node
/// keeps its port, and a node behind a firewall may be reached on another path. `None` if there is no port to ask.
async fn refusal(context: &Context, member: &Member, port: Option<Port>) -> Option<()> {
    let port = port?;
    let round_trip = member.activity.rtt().unwrap_or_default();
    let is_down = || context.members.get(&member.peer).is_none();

    member.gone.cancelled().await;
    while !(is_down() && port.refuses(round_trip).await && is_down()) {
        tokio::time::sleep(port.pause()).await;
    }
    Some(())
}

async fn watch(context: &Context, member: &Member, outage: u64, loss: Loss, path: Path) {
    let mut fail_over_after = Some(match loss {
        Loss::Planned => context.config.call_dead_after.min(PATIENCE),
        Loss::Broken | Loss::HungUp => STEP,
        Loss::Silence | Loss::Final => Duration::ZERO,
    });
    let mut lasted = Duration::ZERO;

    loop {
        // Asked at every step, because a dying process may close its link before its listener.
        if loss == Loss::HungUp && path == Path::Unix && context.has_closed_socket(member) {
            return member.call_slot.abandon(outage);
        }

        if fail_over_after.take_if(|after| *after <= lasted).is_some() {
            member.call_slot.during(outage, |calls| calls.endpoint.fail_over());
        }

        let Some(needs_link) = member.call_slot.during(outage, CallSession::needs_link) else { return };
        if needs_link {
            // A member that was away and is back has a new entry.
            let current = context.members.get(&member.peer);
            if lasted >= PATIENCE || (loss == Loss::HungUp && current.is_none()) {
                info!(peer = %member.peer.short(), ?lasted, "no new link to a node: the calls with it end");
                context.counters.calls_abandoned.inc();
                return member.call_slot.abandon(outage);
            }
            if let Some(current) = current {
                current.set_calls_waiting();
            }
        } else if lasted >= 10 * STEP {
            // By now no task is left that chose the link just before it ended.
            return;
        }

        if context.stop.run_until_cancelled(tokio::time::sleep(STEP)).await.is_none() {
            return;
        }
        lasted += STEP;
    }
}
