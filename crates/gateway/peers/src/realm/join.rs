//! The start of a node that knows of others: its clients wait, and its view of the services counts as incomplete.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use sinew_services::find::{Discovery, Unseen};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use tracing::info;

use crate::realm::config::UNKNOWN_TIME;
use crate::realm::context::Context;
use crate::realm::driver::Command;

/// After this time a node serves all clients, with the nodes that it has found.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(4);

/// How much longer clients wait while the state of those nodes keeps arriving.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// The SDK gives up on a node after 5 s, of which the wait for the access list may take 2 s.
pub(crate) const SDK_JOIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A node whose invite stays unanswered may be the first of its realm, and NATS clients give up on it after 2 s.
const SILENT_INVITE_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between checks while clients wait, and afterwards.
const SHORT_PAUSE: Duration = Duration::from_millis(5);
const LONG_PAUSE: Duration = Duration::from_millis(500);

/// The progress of the join. It holds the time at which the search began, and closes when clients need not wait.
#[derive(Debug, Clone)]
pub(crate) struct Join(watch::Receiver<Option<Instant>>);

impl Join {
    /// Call it before the membership starts.
    pub(crate) fn start(context: &Arc<Context>, discovery: Discovery, commands: mpsc::Sender<Command>) -> Self {
        discovery.set_unseen(context.peer, Some(Unseen::Joining));
        for former in context.config.remembered.iter().filter(|former| former.peer != context.peer) {
            // A restart must not make this node give up on a member sooner than the others do.
            let patience = if former.gone { UNKNOWN_TIME } else { context.config.membership.forget_down };
            let unknown_until = Some(Instant::now() + patience);
            discovery.set_unseen(former.peer, Some(Unseen::Away { services: BTreeSet::new(), unknown_until }));
        }

        let (progress, receiver) = watch::channel(None);
        let joining = run(Arc::clone(context), discovery, commands, progress);
        context.tasks.spawn(context.stop.clone().run_until_cancelled_owned(joining));
        Self(receiver)
    }

    /// Waits until the node has joined, or has searched for `limit`.
    pub(crate) async fn wait(mut self, limit: Duration) {
        let Some(begun) = self.0.wait_for(Option::is_some).await.ok().and_then(|begun| *begun) else { return };
        let _still_joining = timeout(limit.saturating_sub(begun.elapsed()), self.0.changed()).await;
    }

    /// Waits until the node has joined, or gets nothing more from the nodes that it has found.
    pub(crate) async fn catch_up(mut self, context: &Context) {
        tokio::select! {
            _joined = self.0.wait_for(|_| false) => {}
            () = catch_up(context) => {}
        }
    }
}

/// A message that is published before this returns would miss subscribers that can be reached.
async fn catch_up(context: &Context) {
    let is_expected = || context.state_expected_until.lock().is_some_and(|until| Instant::now() < until);
    while is_expected() {
        sleep(SHORT_PAUSE).await;
    }
}

async fn run(
    context: Arc<Context>,
    discovery: Discovery,
    commands: mpsc::Sender<Command>,
    progress: watch::Sender<Option<Instant>>,
) {
    // Only then is it known whether the invite names other hosts.
    context.config.access.started.cancelled().await;
    let begun = Instant::now();
    progress.send_replace(Some(begun));

    let meet = async {
        while is_searching(&context) || discovery.is_catching_up() {
            sleep(SHORT_PAUSE).await;
        }
        discovery.set_unseen(context.peer, why_alone(&context, begun));

        while context.members.len() < context.config.remembered.len() || discovery.is_catching_up() {
            sleep(SHORT_PAUSE).await;
        }

        catch_up(&context).await;

        // The others must know this node before its clients subscribe, or they would report a gap.
        let (answer, settled) = oneshot::channel();
        let _stopped = commands.send(Command::Settle { answer }).await;
        let _stopped = settled.await;
    };
    tokio::select! {
        () = meet => {}
        () = give_up(&context) => info!(found = context.members.len(), "clients no longer wait for the other nodes"),
    }
    context.is_joining.store(false, Ordering::Relaxed);
    drop(progress);

    let mut members = context.members.watchers.subscribe();
    while let Some(why) = why_alone(&context, begun) {
        discovery.set_unseen(context.peer, Some(why));
        let _unchanged = timeout(LONG_PAUSE, members.changed()).await;
    }

    // The first member has yet to name the others.
    let _endless = timeout(CATCH_UP_TIMEOUT, catch_up(&context)).await;
    discovery.set_unseen(context.peer, None);
}

/// Why this node stands for others that it has not met. `None` if it has a member, or expects none.
fn why_alone(context: &Context, begun: Instant) -> Option<Unseen> {
    // Read first, because a host that answers passes from here to `is_searching`.
    let has_silent_hosts = !context.config.access.invite_hosts().silent.is_empty();
    if is_searching(context) {
        return Some(Unseen::Joining);
    }

    // A host of the invite may be cut off from the other hosts. But those may also be its own addresses behind a NAT.
    let until = begun + UNKNOWN_TIME;
    let may_be_cut_off = has_silent_hosts && context.members.len() == 0 && Instant::now() < until;
    may_be_cut_off.then(|| Unseen::Away { services: BTreeSet::new(), unknown_until: Some(until) })
}

async fn give_up(context: &Context) {
    sleep(SILENT_INVITE_TIMEOUT).await;

    let config = &context.config;
    let expects_others = config.has_seeds || !config.remembered.is_empty();
    if expects_others || context.members.len() > 0 || config.access.joining().answering.is_some() {
        sleep(JOIN_TIMEOUT.saturating_sub(SILENT_INVITE_TIMEOUT)).await;
    }

    let _endless = timeout(CATCH_UP_TIMEOUT, catch_up(context)).await;
}

/// Whether the node has no member, although its seeds or its invite name another node.
fn is_searching(context: &Context) -> bool {
    if context.members.len() > 0 {
        return false;
    }

    let seeds = context.overlay.status().bootstrap;
    let is_own_seed = !seeds.is_empty() && seeds.iter().all(|seed| seed.ourselves);
    let invite = context.config.access.joining();
    (context.config.has_seeds && !is_own_seed) || !invite.hosts.is_empty() || invite.answering.is_some()
}
