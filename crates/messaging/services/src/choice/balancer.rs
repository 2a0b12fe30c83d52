use std::time::{Duration, Instant};

use hashbrown::HashSet;
use sinew_wire::call::Strategy;
use sinew_wire::{PeerId, ProviderHealth};

use crate::choice::breaker::Permit;
use crate::choice::cost::Cost;
use crate::choice::failures::Failures;
use crate::choice::latency::{ProcedureLatency, scaled};
use crate::choice::pool::{Pool, permit};
use crate::choice::ring::{Ring, hash};
use crate::choice::rng::Rng;
use crate::choice::stats::{InstanceStats, List, Position};
use crate::choice::{BalanceConfig, Candidate, Choice, InstanceId, InstanceView, Outcome, Pick, Urgency, weights};

/// How many instances are sampled at most for a choice, and to replace an outlier.
const SAMPLE_SIZE: usize = 8;

/// How many instances of a list are searched for a free slot.
const SEARCH_SIZE: usize = 32;

/// A busy local instance keeps up while it is expected to answer within this time. For slower calls, the way to another
/// node costs less than the risk of a queue.
const PROMPT: Duration = Duration::from_millis(20);

/// The multiples of this fraction of 2^64, the golden ratio, spread most evenly. So weighted turns are interleaved.
const TURN_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// Chooses among the instances of one procedure. See the [module](super).
#[derive(Debug)]
pub struct Balancer {
    config: BalanceConfig,
    /// [`BalanceConfig::alike`], [`BalanceConfig::local_bias`] and [`PROMPT`] on the logarithmic scale.
    alike: f32,
    local_bias: f32,
    prompt: f32,
    pool: Pool,
    ring: Ring,
    rng: Rng,
    typical: ProcedureLatency,
    /// Counts the calls.
    turn: u64,
    /// The round-robin position.
    rounds: usize,
    /// Slot and serial number of the fastest instance found so far.
    quickest: Option<(u32, u64)>,
    /// The highest weight, if the instances that take calls have different ones.
    heaviest: Option<u16>,
}

impl Balancer {
    /// A balancer without instances. `seed` determines its random choices.
    pub fn new(config: BalanceConfig, seed: u64) -> Self {
        Self {
            alike: config.alike.max(1.0).ln() as f32,
            local_bias: config.local_bias.max(1.0).ln() as f32,
            prompt: scaled(PROMPT),
            config,
            pool: Pool::default(),
            ring: Ring::default(),
            rng: Rng::new(seed),
            typical: ProcedureLatency::new(),
            turn: 0,
            rounds: 0,
            quickest: None,
            heaviest: None,
        }
    }

    /// Replaces the set of instances, keeping the statistics of those that remain. Calls to a removed instance may
    /// still be reported as finished. Takes time proportional to the number of instances.
    pub fn set(&mut self, candidates: &[Candidate], now: Instant) {
        let stay: HashSet<_> = candidates.iter().map(|candidate| candidate.id).collect();
        let instances = self.pool.instances().filter(|(_, instance)| !stay.contains(&instance.candidate.id));
        let gone: Vec<_> = instances.map(|(slot, _)| slot).collect();
        for slot in &gone {
            self.pool.remove(*slot);
        }
        // The first instances skip slow start, because no others could take their calls.
        let since = (self.pool.len() > 0).then_some(now);
        for candidate in candidates {
            match self.pool.slot(&candidate.id) {
                Some(slot) => {
                    self.pool.change(slot, |instance| instance.update(*candidate));
                }
                None => _ = self.pool.insert(*candidate, since, now),
            }
        }
        self.ring = Ring::new(self.pool.instances().map(|(slot, one)| (one.candidate.keys, slot)).collect());

        let active = candidates.iter().filter(|one| one.health != ProviderHealth::Down && one.weight > 0);
        let weights = active.map(|one| one.weight);
        self.heaviest = weights.clone().max().filter(|most| weights.min() != Some(*most));
    }

    /// Picks the instance for the next call, avoiding those in `exclude` (a short list). Returns `None` if all others
    /// are down or unreachable: see [`Balancer::next_probe`].
    ///
    /// An instance that is due for a probe is preferred, except for sticky calls.
    pub fn choose(&mut self, how: Choice<'_>, exclude: &[InstanceId], now: Instant) -> Option<Pick> {
        self.pool.wake(now);
        if how.strategy == Strategy::Sticky {
            return self.sticky(how.key, exclude, now);
        }
        if let Some(slot) = self.draw(List::Due, exclude, None) {
            return self.pool.get(slot).map(|instance| instance.pick(slot, true));
        }
        let chosen = match how.strategy {
            strategy if self.heaviest.is_some() => self.weighted(strategy, exclude, now),
            Strategy::Fastest => self.fastest(exclude, now),
            Strategy::RoundRobin => self.round_robin(exclude),
            Strategy::Balanced | Strategy::Sticky | Strategy::All => self.balanced(exclude, now),
        };
        let Some(slot) = chosen else { return self.last_resort(exclude) };
        let slot = self.more_reliable(slot, exclude, now).unwrap_or(slot);
        self.pool.get(slot).map(|instance| instance.pick(slot, false))
    }

    /// All available instances, for [`Strategy::All`]. Leaves out those that are down or unreachable.
    pub fn choose_all(&self, now: Instant) -> impl Iterator<Item = Pick> {
        self.pool.instances().filter_map(move |(slot, instance)| {
            let Some(permit) = permit(instance, now) else { return instance.force(slot) };
            Some(instance.pick(slot, permit == Permit::Probe))
        })
    }

    /// The instances that may take over calls which wait for other instances.
    pub fn takers(&mut self, now: Instant) -> Vec<InstanceId> {
        let mut ids: Vec<_> = self.pool.instances().map(|(_, instance)| instance.candidate.id).collect();
        ids.retain(|id| self.choose_taker(id, now).is_some());
        ids
    }

    /// Picks this instance for a waiting call, if it could also have been chosen for a new call. An instance that fails
    /// quickly always has free slots, and must not attract the waiting calls.
    pub fn choose_taker(&mut self, id: &InstanceId, now: Instant) -> Option<Pick> {
        self.pool.wake(now);
        let slot = self.pool.slot(id)?;
        let Position::Listed(list, _) = self.pool.get(slot)?.position else { return None };

        let is_probe = list == List::Due;
        if !is_probe && (!self.best_lists().contains(&list) || self.more_reliable(slot, &[], now).is_some()) {
            return None;
        }
        self.pool.get(slot).map(|instance| instance.pick(slot, is_probe))
    }

    /// Picks the instance that is most likely to meet a call's deadline, after another one was too busy. Returns `None`
    /// if all others have just refused such a call. Visits every instance.
    pub fn choose_in_time(&self, call: Urgency, exclude: &[InstanceId], now: Instant) -> Option<Pick> {
        let all = self.choose_all(now).filter_map(|pick| Some((pick, self.pool.get(pick.slot)?)));
        let open = all.filter(|(pick, one)| !one.is_too_busy_for(call, now) && self.is_wanted(pick.slot, exclude));
        let (pick, _) = open.min_by_key(|(pick, one)| {
            let is_failing = one.failures.far_exceed(Failures::NONE);
            (pick.forced, one.health as u8, is_failing, one.rounds(&self.config, now), one.turn)
        })?;
        Some(pick)
    }

    /// Records that an instance has refused a call, which would have had to `wait` for too long.
    pub fn was_too_busy(&mut self, pick: &Pick, call: Urgency, wait: Duration, now: Instant) {
        self.pool.change_picked(pick, |instance| instance.was_too_busy(call, wait, now));
    }

    /// [Finishes](Balancer::finished) a sticky call that has timed out. `key` is a hash of its key. Repeated timeouts
    /// of one key count once, because they say nothing about the instance's other keys.
    pub fn key_timed_out(&mut self, pick: &Pick, key: u16, now: Instant) {
        let mut outcome = Outcome::Timeout;
        self.pool.change_picked(pick, |instance| outcome = instance.key_timed_out(key));
        self.finished(pick, outcome, now);
    }

    /// Records that a call was sent to the instance.
    pub fn started(&mut self, pick: &Pick, now: Instant) {
        self.pool.wake(now);
        self.turn = self.turn.wrapping_add(1);
        let turn = self.turn;
        self.pool.change_picked(pick, |instance| instance.start(turn, pick.probe, now));
    }

    /// Records the end of a [started](Balancer::started) call. The instance may have been removed since.
    pub fn finished(&mut self, pick: &Pick, outcome: Outcome, now: Instant) {
        let typical = self.typical.mean();
        let config = &self.config;
        self.pool.change_picked(pick, |instance| instance.finish(outcome, pick, typical, config, now));
        if let Some(latency) = outcome.latency().filter(|_| !pick.is_streaming) {
            self.typical.observe(latency);
        }
    }

    /// Records the first item of a stream, or the acceptance of an endless one, which gives the call's `latency`. The
    /// stream counts as load until it is [finished](Balancer::finished), with [`Pick::streaming`].
    pub fn streaming(&mut self, pick: &Pick, latency: Duration, now: Instant) {
        let typical = self.typical.mean();
        let config = &self.config;
        self.pool.change_picked(pick, |instance| instance.streaming(pick, latency, typical, config, now));
        self.typical.observe(latency);
    }

    /// Reports that `node` is reachable again. The next calls probe its instances that have open breakers.
    pub fn reached(&mut self, node: &PeerId) {
        self.pool.wake_those(|id| id.node == *node);
    }

    /// The number of instances, available or not.
    pub fn len(&self) -> usize {
        self.pool.len()
    }

    /// The number that the [picks](Pick) of an instance share with no other current instance. These numbers are dense.
    pub(crate) fn slot(&self, id: &InstanceId) -> Option<u32> {
        self.pool.slot(id)
    }

    /// Whether this instance has reported that it is down.
    pub fn is_down(&self, id: &InstanceId) -> bool {
        self.pool.slot(id).and_then(|slot| self.pool.get(slot)).is_some_and(|one| one.health == ProviderHealth::Down)
    }

    /// Whether every instance is down or has no weight.
    pub fn is_resting(&self) -> bool {
        self.pool.instances().all(|(_, one)| one.health == ProviderHealth::Down || one.candidate.weight == 0)
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of calls in flight to current instances. Visits every instance.
    pub fn in_flight(&self) -> usize {
        self.pool.instances().map(|(_, instance)| instance.in_flight as usize).sum()
    }

    /// Time until the first open breaker allows a probe, or `None` if no breaker is open.
    pub fn next_probe(&self, now: Instant) -> Option<Duration> {
        self.pool.first_waiting().map(|until| until.saturating_duration_since(now))
    }

    /// Whether any breaker is open because its instance was unreachable. Such an instance may soon return or be
    /// replaced.
    pub fn is_any_unreachable(&self) -> bool {
        self.pool.instances().any(|(_, instance)| instance.breaker.unreachable)
    }

    /// Whether all instances that get calls are local, and would leave their calls to a sound one.
    pub fn has_only_failing_locals(&self) -> bool {
        // The instances of a node that is being asked again are marked as down.
        let mut usable = self.pool.instances().filter(|(_, one)| one.candidate.health != ProviderHealth::Down);
        usable.all(|(_, one)| {
            one.candidate.weight == 0 || (one.candidate.local && one.failures.far_exceed(Failures::NONE))
        })
    }

    /// The smoothed 95th percentile of the latency, for hedging. `None` until there are 20 answers.
    pub fn p95(&self) -> Option<Duration> {
        self.typical.p95()
    }

    /// The statistics of each instance, sorted by id.
    pub fn snapshot(&self, now: Instant) -> Vec<InstanceView> {
        let mut views: Vec<_> = self.pool.instances().map(|(_, instance)| instance.view(now)).collect();
        views.sort_unstable_by_key(|view| view.id);
        views
    }

    /// The best instance behind a breaker. Its failures may have been the fault of other calls.
    fn last_resort(&self, exclude: &[InstanceId]) -> Option<Pick> {
        let wanted = self.pool.instances().filter(|(slot, _)| self.is_wanted(*slot, exclude));
        let picks = wanted.filter_map(|(slot, instance)| Some((instance.force(slot)?, instance)));
        let (pick, _) = picks.min_by_key(|(_, one)| (one.breaker.opened, one.in_flight, one.turn))?;
        Some(pick)
    }

    /// An instance of the same health that fails far less often than the chosen one, if a sample has any.
    fn more_reliable(&mut self, chosen: u32, exclude: &[InstanceId], now: Instant) -> Option<u32> {
        let chosen = self.pool.get(chosen)?;
        let failures = chosen.recent_failures(self.turn, self.pool.len(), now);
        if !failures.far_exceed(Failures::NONE) {
            return None;
        }

        let lists = match chosen.position {
            Position::Listed(List::Local | List::Remote, _) => [List::Local, List::Remote],
            _ => [List::LocalDegraded, List::RemoteDegraded],
        };
        let [locals, remotes] = lists.map(|list| self.pool.list(list));
        let both = locals.len() + remotes.len();
        let start = self.rng.below(both);

        let all = locals.iter().chain(remotes).copied();
        let few = all.clone().chain(all).skip(start).take(both.min(SAMPLE_SIZE + exclude.len()));
        let (slot, _) = few
            .filter(|slot| self.is_wanted(*slot, exclude))
            .filter_map(|slot| Some((slot, self.pool.get(slot)?)))
            .filter(|(_, other)| failures.far_exceed(other.recent_failures(self.turn, self.pool.len(), now)))
            .min_by_key(|(_, other)| (other.in_flight, other.turn))?;
        Some(slot)
    }

    /// Draws an instance by weight. Another one of the same weight takes the call if it would answer sooner.
    fn weighted(&mut self, strategy: Strategy, exclude: &[InstanceId], now: Instant) -> Option<u32> {
        let takes_turns = strategy == Strategy::RoundRobin;
        self.rounds = self.rounds.wrapping_add(1);
        let point = if takes_turns { (self.rounds as u64).wrapping_mul(TURN_STEP) } else { self.rng.next() };

        let by_health = [[List::Local, List::Remote], [List::LocalDegraded, List::RemoteDegraded]];
        let (instances, (first, weight)) = by_health.into_iter().find_map(|lists| {
            let instances = weights::listed(&self.pool, lists, exclude);
            Some((instances.clone(), weights::at(instances, point)?))
        })?;
        if takes_turns {
            return Some(first);
        }

        let equals = instances.filter(|(slot, other)| *other == weight && *slot != first);
        let Some((second, _)) = weights::at(equals, self.rng.next()) else { return Some(first) };
        Some(self.better_of(first, second, now)?.0)
    }

    fn balanced(&mut self, exclude: &[InstanceId], now: Instant) -> Option<u32> {
        let good = self.balanced_among([List::Local, List::Remote], exclude, now);
        good.or_else(|| self.balanced_among([List::LocalDegraded, List::RemoteDegraded], exclude, now))
    }

    /// The sampled instances are often all busy when each has only a few slots, so another one may be free.
    fn balanced_among(&mut self, lists: [List; 2], exclude: &[InstanceId], now: Instant) -> Option<u32> {
        let [local, remote] = lists;
        let slot = self.nearest(local, remote, exclude, now)?;
        if self.pool.get(slot)?.has_room(&self.config, now) {
            return Some(slot);
        }
        self.with_room(lists, exclude, now).or(Some(slot))
    }

    /// A random instance with a free slot, from the first of these lists that has one.
    fn with_room(&mut self, lists: [List; 2], exclude: &[InstanceId], now: Instant) -> Option<u32> {
        lists.into_iter().find_map(|list| {
            let slots = self.pool.list(list);
            let start = self.rng.below(slots.len().max(1));
            let (before, after) = slots.split_at_checked(start)?;

            let has_room = |slot: u32| self.pool.get(slot).is_some_and(|one| one.has_room(&self.config, now));
            let mut searched = after.iter().chain(before).take(SEARCH_SIZE).copied();
            searched.find(|slot| has_room(*slot) && self.is_wanted(*slot, exclude))
        })
    }

    /// The lists of the healthy instances, or those of the degraded instances if none is healthy.
    fn best_lists(&self) -> [List; 2] {
        let good = [List::Local, List::Remote];
        let has_good = good.iter().any(|list| !self.pool.list(*list).is_empty());
        if has_good { good } else { [List::LocalDegraded, List::RemoteDegraded] }
    }

    /// Picks the best of a few local instances. Unless that one keeps up, it competes with the best of a few remote ones.
    fn nearest(&mut self, local: List, remote: List, exclude: &[InstanceId], now: Instant) -> Option<u32> {
        let near = self.best_of_few(local, exclude, now);
        let far = self.best_of_few(remote, exclude, now);
        let (Some(near), Some(far)) = (near, far) else { return near.or(far) };

        let (here, there) = (self.cost(near, now)?, self.cost(far, now)?);
        let is_slow = here.forecast().latency() - there.forecast().latency() > self.local_bias;
        let keeps_up = here.is_idle() || (here.has_room() && here.forecast().loaded() < self.prompt);
        if keeps_up && !is_slow {
            let stays = self.rng.hits(self.share(near, now)) || !self.is_ready(&there);
            return Some(if stays { near } else { far });
        }
        Some(if here.compare(&there, self.alike).is_le() { near } else { far })
    }

    /// The better of two random instances. Both may have stalled or have queues, so a busy winner meets further ones.
    fn best_of_few(&mut self, list: List, exclude: &[InstanceId], now: Instant) -> Option<u32> {
        let first = self.draw(list, exclude, None)?;
        let count = self.pool.list(list).len();
        if count == 1 {
            return Some(first);
        }
        let Some(second) = self.draw(list, exclude, Some(first)) else { return Some(first) };
        let (mut best, mut least) = self.better_of(first, second, now)?;

        let (before, after) = self.pool.list(list).split_at_checked(self.rng.below(count))?;
        let others = after.iter().chain(before).copied().filter(|slot| ![first, second].contains(slot));
        for slot in others.take(SAMPLE_SIZE - 2) {
            if least.is_idle() {
                break;
            }
            // Slow start has had its say in the first pair.
            if !self.is_wanted(slot, exclude) || (self.share(slot, now) < 1.0 && self.is_ready(&least)) {
                continue;
            }

            let cost = self.cost(slot, now)?;
            if cost.is_better_than(&least, self.alike) {
                (best, least) = (slot, cost);
            }
        }
        Some(best)
    }

    fn better_of(&mut self, first: u32, second: u32, now: Instant) -> Option<(u32, Cost)> {
        let (one, two) = (self.cost(first, now)?, self.cost(second, now)?);
        // An instance in slow start qualifies with a probability equal to its share. If both or neither qualify, cost
        // decides.
        let is_first = match (self.rng.hits(self.share(first, now)), self.rng.hits(self.share(second, now))) {
            (true, false) if self.is_ready(&one) => true,
            (false, true) if self.is_ready(&two) => false,
            _ => (self.explores() && self.is_ready(&one)) || one.is_better_than(&two, self.alike),
        };
        Some(if is_first { (first, one) } else { (second, two) })
    }

    fn cost(&self, slot: u32, now: Instant) -> Option<Cost> {
        Some(self.pool.get(slot)?.cost(self.typical.mean(), &self.config, now))
    }

    fn share(&self, slot: u32, now: Instant) -> f32 {
        self.pool.get(slot).map_or(0.0, |instance| instance.share(&self.config, now))
    }

    /// Whether an instance may get a call for another reason than its cost.
    fn is_ready(&self, cost: &Cost) -> bool {
        cost.has_room() && !cost.forecast().is_overdue(self.alike)
    }

    fn explores(&mut self) -> bool {
        let every = self.config.explore as usize;
        every > 0 && self.rng.below(every) == 0
    }

    /// A random instance from a list that is neither excluded nor `other`.
    fn draw(&mut self, list: List, exclude: &[InstanceId], other: Option<u32>) -> Option<u32> {
        let slots = self.pool.list(list);
        if slots.is_empty() {
            return None;
        }
        let start = self.rng.below(slots.len());
        // This many consecutive slots include an eligible one, if any exists.
        let row = (exclude.len() + usize::from(other.is_some()) + 1).min(slots.len());
        let (before, after) = slots.split_at_checked(start)?;
        let mut row = after.iter().chain(before).take(row).copied();
        row.find(|slot| Some(*slot) != other && self.is_wanted(*slot, exclude))
    }

    fn is_wanted(&self, slot: u32, exclude: &[InstanceId]) -> bool {
        self.pool.get(slot).is_some_and(|one| one.candidate.weight > 0 && !exclude.contains(&one.candidate.id))
    }

    fn round_robin(&mut self, exclude: &[InstanceId]) -> Option<u32> {
        self.rounds = self.rounds.wrapping_add(1);
        let good = self.nth_of(List::Local, List::Remote, exclude);
        good.or_else(|| self.nth_of(List::LocalDegraded, List::RemoteDegraded, exclude))
    }

    /// The next instance in round-robin order over two lists, skipping excluded ones.
    fn nth_of(&mut self, local: List, remote: List, exclude: &[InstanceId]) -> Option<u32> {
        let (locals, remotes) = (self.pool.list(local), self.pool.list(remote));
        let both = locals.len() + remotes.len();
        let nth = |n: usize| if n < locals.len() { locals.get(n) } else { remotes.get(n - locals.len()) };
        for skipped in 0..=exclude.len() {
            let slot = *nth(self.rounds.wrapping_add(skipped).checked_rem(both)?)?;
            if self.is_wanted(slot, exclude) {
                self.rounds = self.rounds.wrapping_add(skipped);
                return Some(slot);
            }
        }
        None
    }

    fn fastest(&mut self, exclude: &[InstanceId], now: Instant) -> Option<u32> {
        let good = self.quickest_of(List::Local, List::Remote, exclude, now);
        good.or_else(|| self.quickest_of(List::LocalDegraded, List::RemoteDegraded, exclude, now))
    }

    /// The fastest among a random sample and the previous winner. Over time this finds the fastest of all.
    fn quickest_of(&mut self, local: List, remote: List, exclude: &[InstanceId], now: Instant) -> Option<u32> {
        let both = self.pool.list(local).len() + self.pool.list(remote).len();
        if both == 0 {
            return None;
        }
        let start = self.rng.below(both);
        let explores = self.explores();
        let (locals, remotes) = (self.pool.list(local), self.pool.list(remote));
        let all = locals.iter().chain(remotes).copied();
        let few = all.clone().chain(all).skip(start).take(both.min(SAMPLE_SIZE + exclude.len()));
        let few = few.filter(|slot| self.is_wanted(*slot, exclude));
        let is_ready = |slot: &u32| self.cost(*slot, now).is_some_and(|cost| self.is_ready(&cost));
        if explores && let Some(slot) = few.clone().next().filter(is_ready) {
            return Some(slot);
        }
        let typical = self.typical.mean();
        let time = |instance: &InstanceStats| {
            // Give an instance that has never answered one call, to measure it.
            let untried = !instance.latency.is_known() && instance.in_flight == 0;
            if untried { 0.0 } else { instance.cost(typical, &self.config, now).time() }
        };
        let previous = self.quickest.and_then(|(slot, serial)| {
            let instance = self.pool.get(slot).filter(|instance| instance.serial == serial)?;
            let listed = matches!(instance.position, Position::Listed(list, _) if list == local || list == remote);
            (listed && self.is_wanted(slot, exclude)).then_some(slot)
        });
        let timed = few.chain(previous).filter_map(|slot| Some((slot, time(self.pool.get(slot)?))));
        let (slot, _) = timed.min_by(|one, two| one.1.total_cmp(&two.1))?;
        self.quickest = self.pool.get(slot).map(|instance| (slot, instance.serial));
        Some(slot)
    }

    fn sticky(&self, key: &[u8], exclude: &[InstanceId], now: Instant) -> Option<Pick> {
        let key = hash(key);
        let permitted = self.find_key(key, |slot| {
            let instance = self.pool.get(slot)?;
            let permit = permit(instance, now)?;
            self.is_wanted(slot, exclude).then(|| instance.pick(slot, permit == Permit::Probe))
        });

        let forced = |slot| self.pool.get(slot)?.force(slot).filter(|_| self.is_wanted(slot, exclude));
        permitted.or_else(|| self.find_key(key, forced))
    }

    fn find_key(&self, key: u64, takes: impl Fn(u32) -> Option<Pick>) -> Option<Pick> {
        let Some(heaviest) = self.heaviest else { return self.ring.find(key, takes) };
        weights::find_key(&self.ring, key, heaviest, |slot| takes(slot).map(|pick| (pick, pick.weight)))
    }
}
