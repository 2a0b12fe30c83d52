//! The pool task. It makes all decisions about links, so competing links are compared against one consistent state. It
//! never blocks.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use hashbrown::HashMap;
use sinew_connection::sleep_until;
use sinew_overlay::{Goal, LinkNews, Links, Path, relay_in};
use sinew_wire::{Limit, PeerId, Refusal};
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::debug;

use super::dial;
use super::handle::{Admission, Close, Failure, PoolRequest, PoolRequests};
use super::rules::{self, Present};
use crate::pool::{Closed, Counters, Dial, LinkId, State, Table};
use crate::realm::context::Context;
use crate::realm::info::{LinkInfo, PoolInfo};
use crate::realm::member::Member;

/// How long to wait before dialling again when both nodes dialled at once and the peer's dial won, or its pool was full.
const YIELD: Duration = Duration::from_millis(500);

/// How often a pool that is full of busy links looks for room for the members that wait.
const FULL: Duration = Duration::from_millis(20);

/// How long a new link may wait for its first frame before it can be evicted.
const FIRST_FRAME: Duration = Duration::from_secs(2);

/// How often links are checked for a better path.
const TICK: Duration = Duration::from_secs(1);

/// Most concurrent dials for a better path, so that they don't delay dials with waiting work.
const MAX_UPGRADES: usize = 8;

/// A relayed link counts as in use for this long after its last message or call.
const IN_USE: Duration = Duration::from_secs(120);

/// What the pool knows of one node.
struct Slot {
    member: Arc<Member>,
    dial: Option<Dialling>,
    link: Option<Up>,
    /// Counts the waits that `arm` has started. A wait is a future that resolves when messages or calls need a link to
    /// this node. Only the result of the latest wait is used.
    round: u64,
    /// Dropping or replacing this guard cancels the latest future that waits for work.
    wait: Option<DropGuard>,
    /// Whether the latest wait is still pending.
    waiting: bool,
}

impl Slot {
    const fn new(member: Arc<Member>) -> Self {
        Self { member, dial: None, link: None, round: 0, wait: None, waiting: false }
    }

    /// Removes the link and cancels any dial that was meant to upgrade it, because the next dial should accept any
    /// path. A dial that has sent its hello continues, because the peer may have accepted it.
    fn unlink(&mut self, links: &Links, news: LinkNews) -> Option<Up> {
        if let Some(search) = self.dial.take_if(|dialling| !dialling.said_hello) {
            search.given_up.cancel();
        }
        *self.member.link.lock() = None;
        self.link.take().inspect(|_| links.note(self.member.peer, news))
    }

    /// Cancels its dial and closes its link.
    fn shut(&mut self, table: &mut Table<PeerId>, links: &Links, reason: Closed) {
        if let Some(dialling) = self.dial.take() {
            dialling.given_up.cancel();
        }
        table.dial_dropped(&self.member.peer);
        if let Some(up) = self.unlink(links, LinkNews::Closed) {
            table.down(&self.member.peer, up.id, reason);
            up.close.now(reason);
        }
    }

    /// Whether its link must stay. Only the peer knows of the work for which it has just dialled.
    fn is_busy(&self) -> bool {
        let is_unused = |up: &Up| up.received == self.received() && up.info.since.elapsed() < FIRST_FRAME;
        self.member.is_busy() || self.link.as_ref().is_some_and(|up| !up.info.dialled && is_unused(up))
    }

    fn received(&self) -> u64 {
        self.member.traffic.received_bytes.load(Ordering::Relaxed)
    }

    fn is_in_use(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.member.activity.last()) < IN_USE || self.member.is_busy()
    }

    /// Whether it has a link that is not on the best kind of path, and no dial is about to replace that.
    fn may_improve(&self) -> bool {
        self.link.as_ref().is_some_and(|up| !matches!(up.info.path, Path::Unix | Path::Quic))
            && !self.dial.as_ref().is_some_and(|dialling| dialling.said_hello)
    }
}

struct Dialling {
    number: u64,
    goal: Goal,
    said_hello: bool,
    given_up: CancellationToken,
}

struct Up {
    id: LinkId,
    close: Close,
    info: LinkInfo,
    /// The bytes that had arrived from the member before this link.
    received: u64,
}

/// Resolves when a member has work or is gone, with its id and [`Slot::round`].
type Work = BoxFuture<'static, (PeerId, u64)>;

struct Task {
    context: Arc<Context>,
    table: Table<PeerId>,
    slots: HashMap<PeerId, Slot>,
    work: FuturesUnordered<Work>,
    /// The members that wait for room in the pool, in the order of their arrival. Each is listed at most once.
    queue: VecDeque<PeerId>,
    next_turn: Option<Instant>,
    next: u64,
    draining: bool,
    published: Counters,
}

/// Runs the pool until the mesh stops.
pub(crate) async fn run(context: Arc<Context>, PoolRequests(mut requests): PoolRequests) {
    let mut task = Task::new(Arc::clone(&context));
    let mut tick = sinew_observe::ticks(TICK);
    let beats = context.pool_pulse.beats();
    loop {
        tokio::select! {
            () = context.stop.cancelled() => break,
            () = context.members.has_changes() => task.reconcile(),
            ask = requests.recv() => match ask {
                Some(ask) => task.answer(ask),
                None => break,
            },
            peer = context.calls.wanted() => task.wanted(peer),
            Some((peer, round)) = task.work.next(), if !task.work.is_empty() => task.has_work(peer, round),
            () = sleep_until(task.table.next_sweep()) => task.sweep(),
            () = sleep_until(task.next_turn) => task.take_turns(),
            _ = tick.tick() => {
                task.upgrade();
                beats.beat().await;
            }
        }
        task.publish();
    }
    task.drain();
    task.publish();
}

impl Task {
    fn new(context: Arc<Context>) -> Self {
        Self {
            table: Table::new(context.config.pool.clone()),
            slots: HashMap::new(),
            work: FuturesUnordered::new(),
            queue: VecDeque::new(),
            next_turn: None,
            next: 0,
            draining: false,
            published: Counters::default(),
            context,
        }
    }

    fn answer(&mut self, ask: PoolRequest) {
        match ask {
            PoolRequest::Hello { peer, epoch, link, answer } => {
                // The link may arrive before the notification that its member is up.
                self.reconcile();
                let admitted = self.hello(peer, epoch, link);
                self.reply(peer, answer, admitted);
            }
            PoolRequest::Reached { peer, dial, answer } => self.reached(peer, dial, answer),
            PoolRequest::Accepted { peer, dial, link, answer } => {
                let admitted = match self.dialling(peer, dial) {
                    Some(_) => self.admit(peer, link),
                    None => Err(Refusal::Replaced),
                };
                // A refused dial is removed when it reports its failure.
                if admitted.is_ok() {
                    self.slots.get_mut(&peer).expect("it has the dial").dial = None;
                }
                self.reply(peer, answer, admitted);
            }
            PoolRequest::Failed { peer, dial, failure } => self.failed(peer, dial, failure),
            PoolRequest::Ended { peer, link, reason } => self.ended(peer, link, reason),
            // A link that had to make room has not failed, however short its life was.
            PoolRequest::Displaced { peer, link } => self.unlink(peer, link, Closed::Peer, LinkNews::Closed),
            PoolRequest::Info { answer } => {
                let _gone = answer.send(self.info());
            }
            PoolRequest::Drain => self.drain(),
        }
    }

    /// Sends the answer. If the receiver is gone, the admitted link counts as ended.
    fn reply(
        &mut self,
        peer: PeerId,
        answer: oneshot::Sender<Result<Admission, Refusal>>,
        admitted: Result<Admission, Refusal>,
    ) {
        if let Err(Ok(Admission { link, .. })) = answer.send(admitted) {
            self.ended(peer, link, Closed::Lost);
        }
    }

    /// Decides whether a dial may send its hello, which will end the current link.
    fn reached(&mut self, peer: PeerId, dial: u64, answer: oneshot::Sender<()>) {
        let Some(slot) = self.slots.get_mut(&peer) else { return };
        let Some(dialling) = slot.dial.as_mut().filter(|dialling| dialling.number == dial) else { return };
        dialling.said_hello = true;
        let _given_up = answer.send(());
    }

    fn hello(&mut self, peer: PeerId, epoch: u64, link: LinkInfo) -> Result<Admission, Refusal> {
        if self.draining {
            return Err(Refusal::Draining);
        }
        let Some(slot) = self.slots.get(&peer).filter(|slot| slot.member.epoch == epoch) else {
            return Err(Refusal::not_member());
        };
        let present = match (&slot.dial, &slot.link) {
            (Some(Dialling { said_hello: true, .. }), _) => Present::SaidHello,
            (_, Some(up)) => Present::Up { dialled: up.info.dialled, age: up.info.since.elapsed() },
            _ => Present::Nothing,
        };
        if !rules::takes(&self.context.peer, &peer, present) {
            return Err(Refusal::Replaced);
        }
        let admitted = self.admit(peer, link)?;
        if let Some(dialling) = self.slots.get_mut(&peer).and_then(|slot| slot.dial.take()) {
            dialling.given_up.cancel();
        }
        Ok(admitted)
    }

    /// Admits a link. It replaces the peer's current one, or evicts another peer's if the pool is full.
    fn admit(&mut self, peer: PeerId, info: LinkInfo) -> Result<Admission, Refusal> {
        if self.draining {
            self.table.dial_dropped(&peer);
            return Err(Refusal::Draining);
        }
        self.refresh_if_full();
        let admitted = self.table.up(&peer, Instant::now()).map_err(|full| {
            self.context.metrics.limit_refused(Limit::Peers).inc();
            Refusal::Limit { limit: Limit::Peers, allowed: full.max as u64 }
        })?;
        self.close_evicted(admitted.evicted);
        self.queue.retain(|waiting| *waiting != peer);
        let slot = self.slots.get_mut(&peer).expect("every caller has checked the slot");
        if let Some(replaced) = slot.link.take() {
            replaced.close.now(Closed::Replaced);
        }
        let close = Close::default();
        debug!(peer = %peer.short(), path = %info.path, dialled = info.dialled, "link to a node");
        *slot.member.link.lock() = Some(info.clone());
        *slot.member.failed.lock() = None;
        let carrier = relay_in(&info.remote);
        self.context.overlay.links().note(peer, LinkNews::Opened { path: info.path, carrier, dialled: info.dialled });
        slot.link = Some(Up { id: admitted.link, close: close.clone(), info: info.clone(), received: slot.received() });
        Ok(Admission { link: admitted.link, close, info })
    }

    fn close_evicted(&mut self, evicted: Option<(PeerId, LinkId)>) {
        if let Some((peer, _)) = evicted {
            self.close(peer, Closed::Evicted);
        }
    }

    /// Closes a link that is out of the table already.
    fn close(&mut self, peer: PeerId, reason: Closed) {
        let Some(slot) = self.slots.get_mut(&peer) else { return };
        if let Some(up) = slot.unlink(self.context.overlay.links(), LinkNews::Closed) {
            up.close.now(reason);
        }
        self.arm(peer, None);
    }

    fn ended(&mut self, peer: PeerId, link: LinkId, reason: Closed) {
        let news = match reason {
            Closed::Lost => LinkNews::Lost,
            Closed::Peer | Closed::Refused => LinkNews::HungUp,
            _ => LinkNews::Closed,
        };
        self.unlink(peer, link, reason, news);
    }

    /// Forgets a link that has ended, and waits for more work.
    fn unlink(&mut self, peer: PeerId, link: LinkId, reason: Closed, news: LinkNews) {
        if self.table.down(&peer, link, reason)
            && let Some(slot) = self.slots.get_mut(&peer)
        {
            slot.unlink(self.context.overlay.links(), news);
            // Calls may have arrived while the link was ending.
            if slot.member.take_waiting_calls() {
                self.wanted(peer);
            }
            self.arm(peer, None);
        }
    }

    fn failed(&mut self, peer: PeerId, dial: u64, failure: Failure) {
        if self.dialling(peer, dial).is_none() {
            return;
        }
        let news = match failure {
            Failure::Failed(_) => LinkNews::Failed,
            Failure::CutShort(_) => LinkNews::CutShort,
            Failure::Full(_) | Failure::Yielded => LinkNews::Yielded,
        };
        self.context.overlay.links().note(peer, news);

        let slot = self.slots.get_mut(&peer).expect("it has the dial");
        slot.dial = None;
        if slot.link.is_some() {
            // An upgrade has failed. The old link stays.
            return;
        }
        let now = Instant::now();
        let next = match failure {
            Failure::Failed(problem) | Failure::CutShort(problem) => {
                slot.member.dial_failed(problem, now);
                self.fail_waiting_calls(peer);
                self.table.dial_failed(&peer);
                self.context.overlay.links().backoff(peer)
            }
            Failure::Full(problem) => {
                slot.member.dial_failed(problem, now);
                self.table.dial_dropped(&peer);
                Some(now + YIELD.mul_f64(rand::random_range(0.5..=1.0)))
            }
            Failure::Yielded => {
                self.table.dial_dropped(&peer);
                Some(now + YIELD)
            }
        };
        self.arm(peer, next);
    }

    /// Starts waiting for work for a member, from `not_before` on.
    fn arm(&mut self, peer: PeerId, not_before: Option<Instant>) {
        let Some(slot) = self.slots.get_mut(&peer) else { return };
        if slot.waiting || self.draining {
            return;
        }
        slot.waiting = true;
        slot.round += 1;
        // New work wakes only one waiter, so the previous wait must not stay registered.
        let ended = slot.member.gone.child_token();
        slot.wait = Some(ended.clone().drop_guard());
        let (member, round) = (Arc::clone(&slot.member), slot.round);
        self.work.push(Box::pin(async move {
            let work = async {
                if not_before.is_some() {
                    sleep_until(not_before).await;
                }
                member.has_work().await;
            };
            tokio::select! {
                biased;
                () = ended.cancelled() => {}
                () = work => {}
            }
            (peer, round)
        }));
    }

    fn has_work(&mut self, peer: PeerId, round: u64) {
        let Some(slot) = self.slots.get_mut(&peer).filter(|slot| slot.round == round) else { return };
        slot.waiting = false;
        // An existing link does the work. The wait starts again when it ends.
        if slot.member.gone.is_cancelled() || slot.link.is_some() || slot.dial.is_some() || self.draining {
            return;
        }
        match self.context.overlay.links().backoff(peer) {
            Some(until) => self.arm(peer, Some(until)),
            None => self.dial_in_turn(peer),
        }
    }

    /// Dials a member for waiting calls. If its last dial has just failed, the calls fail over to other providers.
    fn wanted(&mut self, peer: PeerId) {
        self.reconcile();
        let Some(slot) = self.slots.get(&peer).filter(|_| !self.draining) else {
            return self.context.calls.unreachable(peer);
        };
        slot.member.set_calls_waiting();
        if slot.link.is_some() || slot.dial.is_some() {
            return;
        }
        // Unlike messages, calls don't wait out a backoff.
        match self.context.overlay.links().backoff(peer) {
            Some(_) => self.fail_waiting_calls(peer),
            None => self.dial_in_turn(peer),
        }
    }

    /// Dials a member as soon as there is room for its link, after the members that already wait.
    fn dial_in_turn(&mut self, peer: PeerId) {
        if self.queue.contains(&peer) {
            return;
        }

        self.queue.push_back(peer);
        if self.queue.len() == 1 {
            self.take_turns();
        }
        if !self.queue.is_empty() {
            self.context.metrics.limit_refused(Limit::Peers).inc();
        }
    }

    /// Dials the waiting members for which there is room.
    fn take_turns(&mut self) {
        let now = Instant::now();
        while let Some(peer) = self.queue.front().copied() {
            self.refresh_if_full();
            let Ok(outcome) = self.table.dial(&peer, now) else { break };

            self.queue.pop_front();
            if let Dial::Go { evicted } = outcome {
                self.close_evicted(evicted);
                self.dial(peer, Goal::Any);
            }
        }

        self.next_turn = (!self.queue.is_empty()).then(|| now + FULL);
    }

    /// Fails the calls that wait for a link to this member.
    fn fail_waiting_calls(&self, peer: PeerId) {
        if self.slots.get(&peer).is_some_and(|slot| slot.member.take_waiting_calls()) {
            self.context.calls.unreachable(peer);
        }
    }

    fn dial(&mut self, peer: PeerId, goal: Goal) {
        let Some(slot) = self.slots.get_mut(&peer) else { return };
        self.next += 1;
        let (number, given_up) = (self.next, CancellationToken::new());
        let dialling = dial::run(Arc::clone(&self.context), Arc::clone(&slot.member), number, goal, given_up.clone());
        slot.dial = Some(Dialling { number, goal, said_hello: false, given_up });
        self.context.tasks.spawn(dialling);
    }

    fn dialling(&mut self, peer: PeerId, dial: u64) -> Option<&mut Dialling> {
        self.slots.get_mut(&peer)?.dial.as_mut().filter(|dialling| dialling.number == dial)
    }

    /// Updates the slots to match the members that are up.
    fn reconcile(&mut self) {
        let pending = self.context.members.take_changes();
        for peer in pending.changed {
            let member = self.context.members.get(&peer);
            let same = match (&member, self.slots.get(&peer)) {
                (Some(member), Some(slot)) => Arc::ptr_eq(member, &slot.member),
                _ => false,
            };
            if same {
                self.look_again(peer);
                continue;
            }
            self.forget(peer);
            if let Some(member) = member {
                self.slots.insert(peer, Slot::new(member));
                self.arm(peer, None);
            }
        }
        pending.paths.into_iter().for_each(|peer| self.look_again(peer));
    }

    /// News of a member may have ended its backoff.
    fn look_again(&mut self, peer: PeerId) {
        if let Some(slot) = self.slots.get_mut(&peer) {
            slot.waiting = false;
            if slot.link.is_none() && slot.dial.is_none() {
                self.arm(peer, None);
            }
        }
    }

    fn forget(&mut self, peer: PeerId) {
        self.fail_waiting_calls(peer);
        self.queue.retain(|waiting| *waiting != peer);
        if let Some(mut slot) = self.slots.remove(&peer) {
            slot.shut(&mut self.table, self.context.overlay.links(), Closed::Gone);
        }
    }

    /// Dials for a better path to the members whose current link uses the overlay or TCP.
    fn upgrade(&mut self) {
        let now = Instant::now();
        let is_upgrade = |slot: &&Slot| slot.dial.as_ref().is_some_and(|dialling| dialling.goal != Goal::Any);
        let mut room = 0..MAX_UPGRADES.saturating_sub(self.slots.values().filter(is_upgrade).count());
        let mut moves = 0..MAX_UPGRADES;

        let mut due = Vec::new();
        for (peer, slot) in self.slots.iter_mut().filter(|(_, slot)| slot.may_improve()) {
            match self.context.overlay.links().review(*peer, slot.is_in_use(now)) {
                Some(Goal::Any) if moves.next().is_some() => {
                    // A search for a direct path may take longer than the old connection stays open.
                    slot.dial.take().into_iter().for_each(|search| search.given_up.cancel());
                    due.push((*peer, Goal::Any));
                }
                Some(goal @ Goal::BetterThan(_)) if slot.dial.is_none() && room.next().is_some() => {
                    due.push((*peer, goal))
                }
                _ => {}
            }
        }
        due.into_iter().for_each(|(peer, goal)| self.dial(peer, goal));
    }

    fn sweep(&mut self) {
        self.refresh();
        for (peer, _) in self.table.sweep(Instant::now()) {
            self.close(peer, Closed::Idle);
        }
    }

    fn refresh_if_full(&mut self) {
        if self.table.len() >= self.context.config.pool.max {
            self.refresh();
        }
    }

    /// Copies each link's last use into the table.
    fn refresh(&mut self) {
        let linked = self.slots.iter().filter(|(_, slot)| slot.link.is_some());
        let reports = linked.map(|(peer, slot)| (*peer, slot.member.activity.last(), slot.is_busy())).collect();
        self.table.refresh(reports);
    }

    fn drain(&mut self) {
        self.draining = true;
        for peer in std::mem::take(&mut self.queue) {
            self.fail_waiting_calls(peer);
        }
        for slot in self.slots.values_mut() {
            slot.shut(&mut self.table, self.context.overlay.links(), Closed::Draining);
        }
    }

    fn info(&self) -> PoolInfo {
        let dialling = self.table.keys().filter(|peer| self.table.state(peer) == Some(State::Dialling)).count();
        let max = self.context.config.pool.max;
        PoolInfo { links: self.table.links(), dialling, max, counters: self.table.counters() }
    }

    fn publish(&mut self) {
        let (before, now) = (self.published, self.table.counters());
        if before == now {
            return;
        }
        let metrics = &self.context.metrics;
        metrics.pool_links.set(self.table.links() as i64);
        metrics.pool_opened.inc_by(now.opened - before.opened);
        metrics.pool_dials_failed.inc_by(now.failed - before.failed);
        for reason in Closed::ALL {
            self.context.closed[reason as usize].inc_by(now.closed(reason) - before.closed(reason));
        }
        self.published = now;
    }
}

#[cfg(test)]
mod tests;
