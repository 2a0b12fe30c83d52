//! The start of a node that expects others: it follows the node's [`Standing`], and lets clients wait meanwhile.

use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_membership::Tag;
use sinew_membership::knowledge::{Outlook, Standing, UNKNOWN_TIME};
use sinew_membership::view::RealmView;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, sleep_until, timeout};
use tracing::info;

use crate::nearby::Search;
use crate::parts::JoinParts;
use crate::reach::{
    LocalMembers, awaits_local_node, expects_realm, found_nearby, has_reached_realm, is_answered, is_greeting,
};
use crate::viewer::Viewer;

/// After this time a node serves all clients, with the nodes that it has found.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a node waits for another program on its host that is running, and so should answer.
pub const LOCAL_JOIN_TIMEOUT: Duration = Duration::from_secs(8);

/// For how long a join counts as under way after a host of the invite has answered. Its mesh port may be blocked.
const ANSWERED_JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// How much longer clients wait while the state of those nodes keeps arriving.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// The SDK gives up on a node after 5 s, of which the wait for the access list may take 2 s.
pub const SDK_JOIN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the program that embeds a node waits for a join that is under way. The SDK waits for 45 s.
pub const EMBEDDED_JOIN_TIMEOUT: Duration = Duration::from_secs(34);

/// A node whose invite stays unanswered may be the first of its realm, and NATS clients give up on it after 2 s.
const SILENT_INVITE_TIMEOUT: Duration = Duration::from_secs(1);

/// The first and the longest pause between two checks. A join on one host has several steps of less than a millisecond,
/// and each costs a pause.
const SHORT_PAUSE: Duration = Duration::from_millis(1);
const LONG_PAUSE: Duration = Duration::from_millis(200);

/// Called before the first member becomes visible to other tasks.
pub type FirstMember = Box<dyn FnOnce() + Send>;

/// The progress of the join.
#[derive(Debug, Clone)]
pub struct Join {
    parts: Arc<JoinParts>,
    /// Holds the time at which the search began, and closes when clients need not wait.
    waiting: watch::Receiver<Option<Instant>>,
    /// Gone once the standing is final.
    follower: Weak<Follower>,
    view: watch::Receiver<Arc<RealmView>>,
}

/// The task that follows the join.
struct Follower {
    parts: Arc<JoinParts>,
    /// The task that asks a member about the unreachable nodes, once it has been started.
    briefing: OnceLock<JoinHandle<()>>,
    /// Locked from reading the facts until the standing is set, because the membership task sets it too.
    findings: Mutex<Findings>,
    viewer: Arc<Viewer>,
}

/// What one review passes on to the next.
struct Findings {
    search: Search,
    local: LocalMembers,
}

impl Join {
    /// Call it before the membership starts, and spawn the returned task.
    pub fn start(parts: JoinParts) -> (Self, impl Future<Output = ()> + Send) {
        let standing = parts.knowledge.borrow().standing();
        parts.host.announce(standing);

        let (progress, waiting) = watch::channel(None);
        let search = if parts.config.uses_mdns { Search::First(parts.started) } else { Search::Over };
        let parts = Arc::new(parts);
        let viewer = Arc::new(Viewer::new(Arc::clone(&parts)));
        let follower = Arc::new(Follower {
            viewer: Arc::clone(&viewer),
            parts: Arc::clone(&parts),
            briefing: OnceLock::new(),
            findings: Mutex::new(Findings { search, local: LocalMembers::default() }),
        });
        let join = Self { parts, waiting, follower: Arc::downgrade(&follower), view: viewer.subscribe() };
        (join, async move { _ = tokio::join!(follower.run(progress), viewer.follow()) })
    }

    /// For the membership task. Whoever sees the first member must also see that the node is catching up.
    pub fn on_first_member(&self) -> FirstMember {
        let follower = Weak::clone(&self.follower);
        Box::new(move || {
            if let Some(follower) = follower.upgrade() {
                follower.resume();
            }
        })
    }

    /// Searches for `limit`, or for [`JOIN_TIMEOUT`] if the node is just meeting its first member, and then only
    /// [catches up](Self::catch_up). Cancel safe.
    pub async fn joined(&self, limit: Duration) {
        self.wait(limit).await;

        // On a slow path the greeting takes seconds. Meanwhile messages for streams would be acknowledged and not stored.
        let is_alone = self.parts.host.member_count() == 0;
        if (is_alone || self.parts.knowledge.borrow().standing() == Standing::Searching) && is_answered(&self.parts) {
            self.wait(JOIN_TIMEOUT).await;
        }

        self.catch_up().await;
    }

    /// Waits until the node has joined, or has searched for `limit`.
    async fn wait(&self, limit: Duration) {
        let mut waiting = self.waiting.clone();
        let Some(begun) = waiting.wait_for(Option::is_some).await.ok().and_then(|begun| *begun) else { return };
        let _still_joining = timeout(limit.saturating_sub(begun.elapsed()), waiting.changed()).await;
    }

    /// Waits until the node has joined, or gets nothing more from the nodes that it has found. Cancel safe.
    pub async fn catch_up(&self) {
        let mut waiting = self.waiting.clone();
        tokio::select! {
            _joined = waiting.wait_for(|_| false) => {}
            () = catch_up(&self.parts) => {}
        }
    }

    /// How the node stands with its realm. A new standing is in the view before clients stop waiting for it.
    pub fn view(&self) -> watch::Receiver<Arc<RealmView>> {
        self.view.clone()
    }

    /// Whether the node has not met its realm yet, but is in contact with it.
    pub fn is_under_way(&self) -> bool {
        let parts = &*self.parts;
        let standing = parts.knowledge.borrow().standing();
        match standing {
            Standing::Searching | Standing::Rejoining => {
                let age = parts.started.elapsed();
                let has_answer = parts.invitation.is_answered();
                is_greeting(parts)
                    || self.follower.upgrade().is_some_and(|follower| follower.is_searching_nearby())
                    || (has_answer && age < ANSWERED_JOIN_TIMEOUT)
                    || (awaits_local_node(parts) && age < LOCAL_JOIN_TIMEOUT)
            }
            Standing::CatchingUp => true,
            Standing::MayBeCutOff(_) | Standing::Met => false,
        }
    }

    /// Waits while the join [is under way](Self::is_under_way). Cancel safe.
    pub async fn finish(&self) {
        wait_while(|| self.is_under_way()).await;
    }
}

/// The pause grows with the wait. Otherwise, nodes that start together take the CPU from the node that they wait for.
fn pause(waiting_since: Instant) -> Duration {
    (waiting_since.elapsed() / 16).clamp(SHORT_PAUSE, LONG_PAUSE)
}

async fn wait_while(condition: impl Fn() -> bool) {
    let since = Instant::now();
    while condition() {
        sleep(pause(since)).await;
    }
}

/// A message that is published before this returns would miss subscribers that can be reached.
async fn catch_up(parts: &JoinParts) {
    wait_while(|| parts.knowledge.borrow().expects_state(Instant::now())).await;
}

impl Follower {
    async fn run(self: Arc<Self>, progress: watch::Sender<Option<Instant>>) {
        let parts = &*self.parts;

        // Only then is it known whether the invite names other hosts.
        parts.invitation.started.cancelled().await;
        let begun = Instant::now();
        self.review(begun);
        progress.send_replace(Some(begun));

        tokio::select! {
            () = self.keep_reviewing(begun) => {}
            () = self.meet() => {}
            () = self.give_up() => info!(target: crate::LOG_TARGET, found = parts.host.member_count(), "clients no longer wait for the other nodes"),
        }
        self.review(begun);
        drop(progress);

        self.follow_until_met(begun).await;

        // A node that has found nobody by multicast DNS works alone, but its realm may still turn up.
        if parts.config.uses_mdns && self.briefing.get().is_none() {
            let mut knowledge = parts.knowledge.subscribe();
            _ = knowledge.wait_for(|knowledge| knowledge.standing() != Standing::Met).await;
            self.follow_until_met(begun).await;
        }
    }

    async fn follow_until_met(&self, begun: Instant) {
        let mut members = self.parts.host.members_changed();
        let mut standing = self.standing();
        let mut since = Instant::now();
        while standing != Standing::Met {
            let pause = if standing == Standing::CatchingUp { pause(since) } else { LONG_PAUSE };
            let _unchanged = timeout(pause, members.changed()).await;

            if std::mem::replace(&mut standing, self.review(begun)) != standing {
                since = Instant::now();
            }
        }
    }

    /// While clients wait, the members of the last run may still turn up, so even `Met` is not final. Never returns.
    async fn keep_reviewing(&self, begun: Instant) {
        loop {
            sleep(pause(begun)).await;
            self.review(begun);
        }
    }

    /// Returns when clients need not wait any longer.
    async fn meet(&self) {
        let parts = &*self.parts;
        let lacks_former_members = || {
            let expected = parts.knowledge.borrow().awaited();
            parts.host.member_count() < expected.max(usize::from(!parts.config.remembered.is_empty()))
        };
        let is_meeting = || {
            let is_past_introductions = self.briefing.get().is_some();
            let standing = self.standing();
            standing == Standing::Searching || (standing == Standing::CatchingUp && !is_past_introductions)
        };
        wait_while(|| is_meeting() || lacks_former_members()).await;

        catch_up(parts).await;

        // The others must know this node before its clients subscribe, or they would report a gap. While further
        // nodes keep joining, a settle never completes, so it must end when the clients stop waiting.
        parts.host.settle(JOIN_TIMEOUT).await;

        wait_while(|| self.standing() == Standing::CatchingUp).await;
    }

    /// Returns when clients have waited long enough.
    async fn give_up(&self) {
        let parts = &*self.parts;
        let deadline = Instant::now() + JOIN_TIMEOUT;

        sleep(SILENT_INVITE_TIMEOUT).await;
        wait_while(|| self.is_searching_nearby() && Instant::now() < deadline).await;

        let config = &parts.config;
        let expects_others = config.has_seeds() || !config.remembered.is_empty() || awaits_local_node(parts);
        if expects_others || parts.host.member_count() > 0 || parts.invitation.is_answered() {
            sleep_until(deadline.into()).await;
        }

        let _endless = timeout(CATCH_UP_TIMEOUT, catch_up(parts)).await;
    }

    fn standing(&self) -> Standing {
        self.parts.knowledge.borrow().standing()
    }

    fn is_searching_nearby(&self) -> bool {
        self.findings.lock().search != Search::Over
    }

    /// The first member of a node that has searched in vain brings other members, which the node has yet to learn.
    fn resume(&self) {
        let mut findings = self.findings.lock();
        let is_alone = matches!(self.standing(), Standing::Met | Standing::Rejoining);

        if self.parts.config.uses_mdns && is_alone {
            findings.search = Search::Late(Instant::now());
            self.set(Standing::CatchingUp);
        }
    }

    fn review(&self, begun: Instant) -> Standing {
        let mut findings = self.findings.lock();
        let outlook = outlook(&self.parts, &mut findings, begun);
        let judge = |outlook| self.parts.knowledge.borrow().judge(outlook, Instant::now());

        // Counted first, so that a member that comes in between is judged too.
        let has_members = self.parts.host.member_count() > 0;
        let mut standing = judge(outlook);
        if has_members && standing == Standing::Met {
            let awaits_report = !self.briefing.get_or_init(|| self.ask_about_absent_nodes()).is_finished();
            standing = judge(Outlook { awaits_report, ..outlook });
        }

        self.set(standing);
        standing
    }

    /// The connected member that has been running longest has seen the most.
    fn ask_about_absent_nodes(&self) -> JoinHandle<()> {
        let peers = self.parts.overlay.peers();
        let connected = peers.iter().filter_map(|peer| self.parts.host.member(&peer.peer));
        self.parts.host.learn_absent(connected.min_by_key(|member| member.info.epoch).map(|oldest| oldest.peer()))
    }

    fn set(&self, standing: Standing) {
        let is_new = self.standing() != standing;
        if is_new {
            self.parts.host.announce(standing);
            self.parts.knowledge.send_modify(|knowledge| knowledge.set_standing(standing));
        }

        // Nothing signals that a node has stopped answering, or that a program on this host has ended. That matters
        // only to a node without members.
        if is_new || self.parts.host.member_count() == 0 {
            self.viewer.refresh();
        }

        if standing == Standing::Met {
            self.parts.tags.send_if_modified(|own| own.set_flag(Tag::Joining, false));
        }
    }
}

/// Reads each fact before the facts that it may turn into, so that no change slips through between two readings.
fn outlook(parts: &JoinParts, findings: &mut Findings, begun: Instant) -> Outlook {
    if findings.search != Search::Over {
        findings.search = findings.search.after(found_nearby(parts), Instant::now());
    }

    let doubt_until = begun + UNKNOWN_TIME;
    let has_silent_hosts = !parts.invitation.hosts().silent.is_empty();
    let awaits_local_node = awaits_local_node(parts);
    let lacks_realm = expects_realm(parts) && !has_reached_realm(parts, &mut findings.local);
    let has_members = parts.host.member_count() > 0;

    // A program on this host may be stopped, or may have no right to join. The members speak for it then.
    let lacks_local_node = awaits_local_node && (!has_members || parts.started.elapsed() < LOCAL_JOIN_TIMEOUT);
    let lacks_nearby_node = lacks_local_node || findings.search != Search::Over;
    let doubt_until = (has_silent_hosts && Instant::now() < doubt_until).then_some(doubt_until);
    Outlook { lacks_realm, lacks_nearby_node, awaits_report: false, doubt_until }
}
