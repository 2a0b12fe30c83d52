use std::collections::VecDeque;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_wire::PeerId;
use sinew_wire::live::{DELIVER_BUCKETS, Inventory, LinkState, State, Totals, Usage};

use crate::frame::{self, NodeState, OnNode};
use crate::histogram::histogram_quantile;
use crate::windows::Outcomes;

/// Maximum nodes tracked. States from further nodes are counted and ignored.
pub const MAX_NODES: usize = 1000;

/// A node that has not reported for this long is lost.
const LOST_AFTER: Duration = Duration::from_secs(2);

/// How long a lost node is listed.
const LIST_LOST: Duration = Duration::from_secs(60);

/// How long a draining node is listed after its last report.
const LIST_LEAVING: Duration = Duration::from_secs(2);

/// Window of the delivery time percentiles, in milliseconds.
const DELIVER_MS: u64 = 10_000;

/// Maximum histograms kept for that window: two per second, plus a margin.
const HISTORY: usize = 32;

/// The last reported state of each node.
#[derive(Debug, Default)]
pub(crate) struct Nodes {
    nodes: HashMap<PeerId, TrackedNode>,
    /// When the listing of each lost node has ended, unless it has reported since. The membership notices a failure
    /// later than the reports end, and must not list the node again. Beyond [`MAX_NODES`], the oldest is forgotten.
    expired: HashMap<PeerId, Instant>,
    refused: u64,
}

#[derive(Debug)]
struct TrackedNode {
    text: String,
    name: Option<String>,
    heard: Instant,
    /// When the membership declared it dead, if it has not reported since.
    gone: Option<Instant>,
    state: State,
    usage: Usage,
    inventory: Inventory,
    /// The counters of the previous state, for rates.
    before: Option<PreviousState>,
    /// Epoch of the previous incarnation, whose late reports are ignored.
    previous_epoch: Option<u64>,
    /// Uptime and delivery histogram of recent states, oldest first.
    delivered: VecDeque<(u64, Vec<u64>)>,
}

#[derive(Debug)]
struct PreviousState {
    uptime_ms: u64,
    totals: Totals,
    links: HashMap<PeerId, (u64, u64)>,
}

impl Nodes {
    /// Stores a state. Returns the deliveries since the node's previous state, if there was one.
    pub(crate) fn state(&mut self, from: PeerId, state: State, now: Instant) -> Option<Outcomes> {
        if let Some(known) = self.nodes.get_mut(&from) {
            return known.update(state, now);
        }
        if self.nodes.len() >= MAX_NODES {
            self.sweep(now);
        }
        if self.nodes.len() >= MAX_NODES && !self.evict_lost(now) {
            self.refused += 1;
            return None;
        }
        self.expired.remove(&from);
        self.nodes.insert(from, TrackedNode::new(from, state, now));
        None
    }

    pub(crate) fn usage(&mut self, from: PeerId, usage: Usage) {
        if let Some(known) = self.nodes.get_mut(&from) {
            known.usage = usage;
        }
    }

    pub(crate) fn set_name(&mut self, node: PeerId, name: Option<&str>) {
        if let Some(known) = self.nodes.get_mut(&node) {
            known.name = name.map(str::to_owned);
        }
    }

    pub(crate) fn set_inventory(&mut self, from: PeerId, inventory: Inventory) {
        if let Some(known) = self.nodes.get_mut(&from) {
            known.inventory = inventory;
        }
    }

    /// Collects rows from all nodes that are not lost, and returns the `max` rows with the highest rank. `list` selects
    /// the rows of one node, such as its clients.
    pub(crate) fn top<T: Clone, R: Ord>(
        &self,
        list: fn(&Inventory) -> &[T],
        rank: fn(&T) -> R,
        max: usize,
        now: Instant,
    ) -> Vec<OnNode<T>> {
        let nodes = self.nodes.values().filter(|node| node.status(now).0 != NodeState::Lost);
        let mut rows = Vec::new();
        for node in nodes {
            rows.extend(list(&node.inventory).iter().enumerate().map(|(index, row)| (index, &node.text, row)));
        }
        // Among rows of equal rank the nodes take turns, so that one node can't fill the list.
        rows.sort_unstable_by_key(|&(index, node, row)| (std::cmp::Reverse(rank(row)), index, node));
        rows.into_iter().take(max).map(|(_, node, row)| OnNode { node: node.clone(), row: row.clone() }).collect()
    }

    pub(crate) fn add_lost(&mut self, peer: PeerId, since: Instant) {
        if self.nodes.len() < MAX_NODES && !self.expired.contains_key(&peer) {
            let lost = || TrackedNode { gone: Some(since), ..TrackedNode::new(peer, State::default(), since) };
            self.nodes.entry(peer).or_insert_with(lost);
        }
    }

    pub(crate) fn gone(&mut self, peer: PeerId, now: Instant) {
        if let Some(known) = self.nodes.get_mut(&peer) {
            known.gone.get_or_insert(now);
        }
    }

    /// Removes expired nodes and returns the rest, sorted by id.
    pub(crate) fn frame(&mut self, now: Instant) -> Vec<frame::Node> {
        self.sweep(now);
        let mut nodes: Vec<_> = self.nodes.values().map(|known| known.to_frame(now)).collect();
        nodes.sort_unstable_by(|a, b| a.node.cmp(&b.node));
        nodes
    }

    /// States refused because there were too many nodes.
    pub(crate) const fn refused(&self) -> u64 {
        self.refused
    }

    fn sweep(&mut self, now: Instant) {
        self.nodes.retain(|peer, known| match known.status(now) {
            (NodeState::Lost, since) if since > LIST_LOST => {
                self.expired.insert(*peer, now);
                false
            }
            (NodeState::Up | NodeState::Lost, _) => true,
            (NodeState::Leaving, since) => since <= LIST_LEAVING,
        });

        while self.expired.len() > MAX_NODES
            && let Some((_, oldest)) = self.expired.iter().map(|(peer, at)| (*at, *peer)).min()
        {
            self.expired.remove(&oldest);
        }
    }

    /// Among the nodes that are lost or leaving, removes the one that has been silent the longest. Returns false if all
    /// nodes are up.
    fn evict_lost(&mut self, now: Instant) -> bool {
        let lost = self.nodes.iter().filter_map(|(peer, known)| match known.status(now) {
            (NodeState::Up, _) => None,
            (_, since) => Some((since, *peer)),
        });
        lost.max().is_some_and(|(_, peer)| self.nodes.remove(&peer).is_some())
    }
}

impl TrackedNode {
    fn new(from: PeerId, state: State, now: Instant) -> Self {
        let delivered = VecDeque::from([(state.uptime_ms, state.deliver.clone())]);
        Self {
            text: from.to_string(),
            name: None,
            heard: now,
            gone: None,
            state,
            usage: Usage::default(),
            inventory: Inventory::default(),
            before: None,
            previous_epoch: None,
            delivered,
        }
    }

    fn update(&mut self, state: State, now: Instant) -> Option<Outcomes> {
        let same_epoch = state.epoch == self.state.epoch;
        // The `leaving` state may have the same timestamp as the state before it.
        let order = |state: &State| (state.uptime_ms, state.leaving);
        let late =
            if same_epoch { order(&state) <= order(&self.state) } else { self.previous_epoch == Some(state.epoch) };
        if late {
            return None;
        }
        let old = std::mem::replace(&mut self.state, state);
        if same_epoch {
            let links = old.links.iter().map(|link| (link.to, (link.sent, link.received))).collect();
            self.before = Some(PreviousState { uptime_ms: old.uptime_ms, totals: old.totals, links });
        } else {
            self.previous_epoch = Some(old.epoch);
            self.before = None;
            self.delivered.clear();
            self.inventory = Inventory::default();
        }
        (self.heard, self.gone) = (now, None);
        self.delivered.push_back((self.state.uptime_ms, self.state.deliver.clone()));
        let from = self.state.uptime_ms.saturating_sub(DELIVER_MS);
        while self.delivered.len() > HISTORY || self.delivered.get(1).is_some_and(|(uptime_ms, _)| *uptime_ms <= from) {
            self.delivered.pop_front();
        }
        same_epoch.then(|| Outcomes {
            succeeded: self.state.totals.delivered.saturating_sub(old.totals.delivered),
            failed: failed_deliveries(&self.state).saturating_sub(failed_deliveries(&old)),
        })
    }

    /// The node's status and a duration: for `Lost` the time since it was lost, for `Leaving` the time since its last
    /// report, and otherwise zero.
    fn status(&self, now: Instant) -> (NodeState, Duration) {
        let quiet = now.saturating_duration_since(self.heard);
        let dead = self.gone.map(|at| now.saturating_duration_since(at));
        if self.state.leaving {
            (NodeState::Leaving, quiet)
        } else if let Some(since) = dead.max(quiet.checked_sub(LOST_AFTER).filter(|since| !since.is_zero())) {
            (NodeState::Lost, since)
        } else {
            (NodeState::Up, Duration::ZERO)
        }
    }

    fn to_frame(&self, now: Instant) -> frame::Node {
        let State { ref region, uptime_ms, ready, ref failing, clients, subscriptions, memory, totals, .. } =
            self.state;
        frame::Node {
            node: self.text.clone(),
            name: self.name.clone(),
            region: region.clone(),
            state: self.status(now).0,
            heard_ms: u64::try_from(now.saturating_duration_since(self.heard).as_millis()).unwrap_or(u64::MAX),
            uptime_s: uptime_ms / 1000,
            ready,
            failing: failing.clone(),
            clients,
            subscriptions,
            memory,
            usage: usage(self.usage),
            rates: self.rates(),
            totals,
            deliver_us: self.deliver(),
            dropped: self.state.dropped.iter().filter(|(_, n)| *n > 0).cloned().collect(),
            queues: self.state.queues.clone(),
            slow: self.state.slow.iter().map(slow).collect(),
            links: self.state.links.iter().map(|link| self.link(link)).collect(),
        }
    }

    /// Per second, between the last two states.
    fn rate(&self, now: u64, before: impl Fn(&PreviousState) -> u64) -> f64 {
        let Some(last) = &self.before else { return 0.0 };
        let ms = self.state.uptime_ms.saturating_sub(last.uptime_ms).max(1);
        now.saturating_sub(before(last)) as f64 * 1000.0 / ms as f64
    }

    fn rates(&self) -> frame::Rates {
        let totals = &self.state.totals;
        frame::Rates {
            published: self.rate(totals.published, |before| before.totals.published),
            delivered: self.rate(totals.delivered, |before| before.totals.delivered),
            forwarded: self.rate(totals.forwarded, |before| before.totals.forwarded),
            dropped: self.rate(totals.dropped, |before| before.totals.dropped),
            calls: self.rate(totals.calls, |before| before.totals.calls),
            bytes_in: self.rate(totals.bytes_in, |before| before.totals.bytes_in),
            bytes_out: self.rate(totals.bytes_out, |before| before.totals.bytes_out),
        }
    }

    fn link(&self, link: &LinkState) -> frame::Link {
        // A link that was not there before counts from zero.
        let before = |before: &PreviousState| before.links.get(&link.to).copied().unwrap_or_default();
        frame::Link {
            to: link.to.to_string(),
            path: link.path.clone(),
            rtt_us: link.rtt_us,
            sent: self.rate(link.sent, |last| before(last).0),
            received: self.rate(link.received, |last| before(last).1),
        }
    }

    fn deliver(&self) -> Option<frame::Deliver> {
        let ((_, first), (_, last)) = (self.delivered.front()?, self.delivered.back()?);
        if first.len() != DELIVER_BUCKETS || last.len() != DELIVER_BUCKETS {
            return None;
        }
        let counts: Vec<u64> = last.iter().zip(first).map(|(last, first)| last.saturating_sub(*first)).collect();
        let p50 = histogram_quantile(&counts, 0.5)?;
        Some(frame::Deliver { p50, p99: histogram_quantile(&counts, 0.99)? })
    }
}

/// All drops except conflation, which a subscriber with policy `latest` asks for.
fn failed_deliveries(state: &State) -> u64 {
    state.dropped.iter().filter(|(reason, _)| reason != "conflated").fold(0, |sum, (_, n)| sum.saturating_add(*n))
}

fn usage(usage: Usage) -> frame::Usage {
    let whole = |thousandths: Option<u64>| thousandths.map(|n| n as f64 / 1000.0);
    frame::Usage {
        cpu: whole(usage.cpu_millis),
        cpu_wait: whole(usage.cpu_wait_millis),
        cpu_limit: whole(usage.cpu_limit_millis),
        busy: whole(usage.busy_permille),
        longest_wait_us: usage.wait_us,
        memory_limit: usage.memory_limit,
        log_lost: usage.log_lost,
    }
}

fn slow(slow: &sinew_wire::live::Slow) -> frame::Slow {
    frame::Slow {
        client: slow.client.to_string(),
        peer: slow.peer.to_string(),
        name: slow.name.clone(),
        pattern: slow.pattern.clone(),
        queued: slow.queued,
        capacity: slow.capacity,
        missed: slow.missed,
    }
}
