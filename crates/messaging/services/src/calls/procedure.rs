//! The routing state of each procedure, on the caller's node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hashbrown::{DefaultHashBuilder, HashMap, HashSet};
use parking_lot::{Mutex, RwLock};
use sinew_wire::call::{Status, Strategy};
use sinew_wire::{CachePolicy, PeerId, ProviderHealth};

use crate::calls::directory::Directory;
use crate::calls::handled::Handled;
use crate::calls::id::Attempt;
use crate::calls::sticky::KeyHash;
use crate::calls::waiting::WaitingCalls;
use crate::choice::{
    BalanceConfig, Balancer, Candidate, Choice, InstanceId, InstanceView, Outcome, Pick, RetryBudget, RetryConfig,
    Urgency,
};
use crate::find::{Provider, Providers, Scope};

/// How often an unchanged provider set is read from discovery again. Discovery refreshes only the sets that are read.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// The latency assumed until the procedure's 95th percentile is known.
const ASSUMED_P95: Duration = Duration::from_secs(1);

/// How long after its last call a procedure is kept when its providers have gone. They may only be restarting.
const KEPT_WITHOUT_PROVIDERS: Duration = Duration::from_secs(60);

/// A procedure that clients of this node call.
#[derive(Debug)]
pub(crate) struct Procedure {
    pub(crate) name: Arc<str>,
    /// Time of the last call, in milliseconds since the node started.
    used: AtomicU64,
    state: Mutex<State>,
    pub(crate) waiters: Mutex<ProviderWaiters>,
    pub(crate) waiting: Arc<WaitingCalls>,
}

/// The calls to one procedure that wait for a provider, in arrival order.
#[derive(Debug, Default)]
pub(crate) struct ProviderWaiters {
    pub(crate) calls: BTreeMap<u64, Attempt>,
    /// The most recent key of `calls`.
    pub(crate) tickets: u64,
    /// Whether a task is looking for providers.
    pub(crate) polling: bool,
}

impl ProviderWaiters {
    /// Whether calls still wait. If not, the task that looks for providers must stop.
    pub(crate) fn keep_polling(&mut self) -> bool {
        self.polling = !self.calls.is_empty();
        self.polling
    }
}

#[derive(Debug)]
struct State {
    balancer: Balancer,
    /// What the balancer was given last.
    candidates: Vec<Candidate>,
    retries: RetryBudget,
    set: Option<Arc<Providers>>,
    /// Discovery's revision when `set` was read.
    seen: u64,
    refreshed: Instant,
    properties: Properties,
    /// The most recent set, kept even when `set` is cleared. Cached results came from these providers.
    last_set: Option<Arc<Providers>>,
    /// The revision of the set that the last lookup of all providers found.
    widest: Option<u64>,
    /// The running lookups of the providers, and the calls that wait for each.
    lookups: BTreeMap<Scope, HashSet<Attempt>>,
}

/// The providers of a call to all.
#[derive(Debug, Default)]
pub(crate) struct Everyone {
    /// Those to call, each with its client.
    pub(crate) picks: Vec<(Pick, PeerId)>,
    /// The node and client of those that cannot be called.
    pub(crate) missed: Vec<(PeerId, PeerId)>,
    /// The nodes that may have providers, and will not list them.
    pub(crate) unseen: Vec<PeerId>,
    /// The members that are up and have yet to list their providers.
    pub(crate) awaited: Vec<PeerId>,
}

/// The properties that all providers of a procedure agree on.
#[derive(Debug, Clone, Default)]
pub(crate) struct Properties {
    pub(crate) idempotent: bool,
    pub(crate) cache: Option<Arc<CachePolicy>>,
    /// Part of each cache key. Changes when a provider leaves, which invalidates the cached results.
    pub(crate) results: u64,
}

/// The result of choosing a provider.
#[derive(Debug)]
pub(crate) enum Chosen {
    /// The provider, already counted as started, and whether the procedure is idempotent.
    One(Pick, bool),
    /// Results are cacheable, so check the cache first.
    Cacheable(Properties),
    /// The providers must be looked up first.
    Unknown,
    /// Only local providers are known, and they fail. The others must be looked up first.
    Failing,
    /// No provider is available now.
    Unavailable(Unavailable),
}

/// Why no provider is available.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Unavailable {
    /// The number of known providers.
    pub(crate) providers: usize,
    /// Time until a circuit breaker allows a probe.
    pub(crate) next: Option<Duration>,
    /// Whether a breaker is open because its provider was unreachable.
    pub(crate) unreachable: bool,
}

impl Procedure {
    fn new(name: Arc<str>, balance: BalanceConfig, retry: RetryConfig, seed: u64, now: Instant) -> Self {
        Self {
            name,
            used: AtomicU64::new(0),
            waiters: Mutex::default(),
            waiting: Arc::default(),
            state: Mutex::new(State {
                balancer: Balancer::new(balance, seed),
                candidates: Vec::new(),
                retries: RetryBudget::new(retry, now),
                set: None,
                seen: 0,
                refreshed: now,
                properties: Properties::default(),
                last_set: None,
                widest: None,
                lookups: BTreeMap::new(),
            }),
        }
    }

    /// Chooses the provider for a call. `all` is the result of a lookup of all providers that it has waited for.
    pub(crate) fn choose(
        &self,
        (node, directory): (PeerId, &dyn Directory),
        all: Option<&Arc<Providers>>,
        how: Choice<'_>,
        exclude: &[InstanceId],
        may_use_cache: bool,
        now: Instant,
    ) -> Chosen {
        let mut state = self.state.lock();
        if let Some(all) = all {
            state.apply(all, node, now);
        } else if !state.refresh(&self.name, node, directory, now) || !state.suffices_for(how.strategy) {
            return Chosen::Unknown;
        } else if state.lacks_others() && state.balancer.has_only_failing_locals() {
            return Chosen::Failing;
        }
        if may_use_cache && state.properties.cache.is_some() {
            return Chosen::Cacheable(state.properties.clone());
        }
        match state.balancer.choose(how, exclude, now) {
            Some(pick) => {
                state.balancer.started(&pick, now);
                if exclude.is_empty() {
                    state.retries.called();
                }
                Chosen::One(pick, state.properties.idempotent)
            }
            None => Chosen::Unavailable(state.unavailable(now)),
        }
    }

    /// Like [`Self::choose`], among the providers that the caller has named. [`Chosen::Unknown`] if the set has none.
    pub(crate) fn choose_named(
        &self,
        (node, directory): (PeerId, &dyn Directory),
        all: Option<&Arc<Providers>>,
        is_named: impl Fn(&Provider) -> bool,
        exclude: &[InstanceId],
        now: Instant,
    ) -> Chosen {
        let mut state = self.state.lock();
        if let Some(all) = all {
            state.apply(all, node, now);
        } else if !state.refresh(&self.name, node, directory, now) {
            return Chosen::Unknown;
        }

        let providers = state.set.iter().flat_map(|set| &set.instances);
        let named: Vec<InstanceId> = providers.filter(|one| is_named(one)).map(id_of).collect();
        if named.is_empty() {
            return Chosen::Unknown;
        }

        let pick = state.balancer.choose_all(now).find(|pick| named.contains(&pick.id) && !exclude.contains(&pick.id));
        let Some(pick) = pick else { return Chosen::Unavailable(state.unavailable(now)) };
        state.balancer.started(&pick, now);
        Chosen::One(pick, state.properties.idempotent)
    }

    /// The providers that may take over calls which wait elsewhere. Returns `None` if a lookup is needed.
    pub(crate) fn takers(&self, (node, directory): (PeerId, &dyn Directory), now: Instant) -> Option<Vec<InstanceId>> {
        let mut state = self.state.lock();
        state.refresh(&self.name, node, directory, now).then(|| state.balancer.takers(now))
    }

    /// Whether a provider is among the [`Self::takers`].
    pub(crate) fn may_take_over(&self, id: &InstanceId, now: Instant) -> bool {
        self.state.lock().balancer.choose_taker(id, now).is_some()
    }

    /// Like [`Self::choose`], for a call to which this provider has offered a slot.
    pub(crate) fn choose_taker(&self, id: &InstanceId, now: Instant) -> Option<(Pick, bool)> {
        let mut state = self.state.lock();
        let pick = state.balancer.choose_taker(id, now)?;
        state.balancer.started(&pick, now);
        Some((pick, state.properties.idempotent))
    }

    /// Like [`Self::choose`], with [`Balancer::choose_in_time`].
    pub(crate) fn choose_in_time(
        &self,
        (node, directory): (PeerId, &dyn Directory),
        urgency: Urgency,
        exclude: &[InstanceId],
        now: Instant,
    ) -> Option<(Pick, bool)> {
        let mut state = self.state.lock();
        // Without a fresh set, the balancer still has the previous one.
        state.refresh(&self.name, node, directory, now);

        let pick = state.balancer.choose_in_time(urgency, exclude, now)?;
        state.balancer.started(&pick, now);
        Some((pick, state.properties.idempotent))
    }

    /// See [`Balancer::was_too_busy`].
    pub(crate) fn was_too_busy(&self, pick: &Pick, urgency: Urgency, wait: Duration, now: Instant) {
        self.state.lock().balancer.was_too_busy(pick, urgency, wait, now);
    }

    /// Whether a lookup of all providers might find further ones.
    pub(crate) fn lacks_others(&self) -> bool {
        let state = self.state.lock();
        state.set.is_none() || state.lacks_others()
    }

    /// Whether the providers allow results to be cached.
    pub(crate) fn is_cacheable(&self) -> bool {
        self.state.lock().properties.cache.is_some()
    }

    /// The health of an instance according to discovery.
    pub(crate) fn listed_health(&self, id: InstanceId) -> ProviderHealth {
        let state = self.state.lock();
        let mut providers = state.last_set.iter().flat_map(|set| &set.instances);
        providers.find(|one| id_of(one) == id).map(|one| one.health).unwrap_or_default()
    }

    /// Chooses all available providers that the call has not `handled` yet, and counts each as started. Returns `None`
    /// if a lookup is needed.
    pub(crate) fn choose_all(
        &self,
        (node, directory): (PeerId, &dyn Directory),
        all: Option<&Arc<Providers>>,
        handled: &mut Handled,
        now: Instant,
    ) -> Option<Everyone> {
        let mut awaited = directory.arriving();
        let mut unseen = directory.unseen(&self.name);
        if all.is_none() && !unseen.is_empty() {
            return None;
        }

        let mut state = self.state.lock();
        if let Some(all) = all {
            state.apply(all, node, now);
        } else if !state.refresh(&self.name, node, directory, now) || !state.suffices_for(Strategy::All) {
            return None;
        }

        let set = state.set.clone()?;

        // Read before and after the set, because a node may pass from either to the other.
        unseen.extend(directory.unseen(&self.name));
        awaited.extend(directory.arriving());
        let may_lack = |other: &PeerId| *other == node || set.instances.iter().all(|one| one.node != *other);
        awaited.retain(may_lack);
        awaited.extend(&set.unlisted);
        let new = handled.add(&set, (directory, &self.name), &mut awaited);
        awaited.sort_unstable();
        awaited.dedup();
        unseen.retain(|other| may_lack(other) && !awaited.contains(other));
        unseen.sort_unstable();
        unseen.dedup();

        let available: HashMap<InstanceId, Pick> = state.balancer.choose_all(now).map(|pick| (pick.id, pick)).collect();
        let mut picks = Vec::new();
        let mut missed = Vec::new();
        for one in new {
            if let Some(pick) = available.get(&id_of(one)) {
                state.balancer.started(pick, now);
                picks.push((*pick, one.provider));
            } else if one.health != ProviderHealth::Down {
                missed.push((one.node, one.provider));
            }
        }
        Some(Everyone { picks, missed, unseen, awaited })
    }

    /// Why [`Self::choose_all`] picked nobody.
    pub(crate) fn unavailable(&self, now: Instant) -> Unavailable {
        self.state.lock().unavailable(now)
    }

    /// Whether any available provider satisfies `fits`.
    pub(crate) fn any_available(
        &self,
        (node, directory): (PeerId, &dyn Directory),
        fits: impl Fn(&InstanceId) -> bool,
        now: Instant,
    ) -> bool {
        let mut state = self.state.lock();
        state.refresh(&self.name, node, directory, now) && state.balancer.choose_all(now).any(|pick| fits(&pick.id))
    }

    /// Records the outcome of an attempt.
    pub(crate) fn finished(&self, pick: &Pick, outcome: Outcome, key: Option<KeyHash>, took: Duration, now: Instant) {
        let mut state = self.state.lock();
        // A deadline shorter than the usual latency is not the provider's fault.
        let was_too_short = outcome == Outcome::Timeout && took < state.balancer.p95().unwrap_or(ASSUMED_P95);
        match (outcome, key) {
            _ if was_too_short => state.balancer.finished(pick, Outcome::NotCounted, now),
            (Outcome::Timeout, Some(key)) => state.balancer.key_timed_out(pick, key.get(), now),
            _ => state.balancer.finished(pick, outcome, now),
        }
    }

    /// See [`Balancer::accepted`].
    pub(crate) fn accepted(&self, pick: &Pick, outcome: Outcome, now: Instant) {
        self.state.lock().balancer.accepted(pick, outcome, now);
    }

    /// See [`Balancer::streaming`].
    pub(crate) fn streaming(&self, pick: &Pick, now: Instant) {
        self.state.lock().balancer.streaming(pick, now);
    }

    /// Reports that a link to `node` is up again.
    pub(crate) fn reached(&self, node: &PeerId) {
        self.state.lock().balancer.reached(node);
    }

    /// Releases a pick whose call ended before it was dispatched.
    pub(crate) fn not_used(&self, pick: &Pick, now: Instant) {
        self.state.lock().balancer.finished(pick, Outcome::NotCounted, now);
    }

    /// Whether the retry budget allows another attempt. Only retries after overload are charged, since only they add to
    /// an overload.
    pub(crate) fn may_retry(&self, status: Status, now: Instant) -> bool {
        status != Status::Overloaded || self.state.lock().retries.take(now)
    }

    /// Charges a hedge to the retry budget. Returns `false` if the budget is used up.
    pub(crate) fn may_hedge(&self, now: Instant) -> bool {
        self.state.lock().retries.take(now)
    }

    /// The 95th percentile of the latency.
    pub(crate) fn p95(&self) -> Option<Duration> {
        self.state.lock().balancer.p95()
    }

    /// Registers a lookup, and the call that waits for it, if any. Returns `true` if no lookup is running yet.
    pub(crate) fn wait(&self, attempt: Option<Attempt>, scope: Scope) -> bool {
        let mut state = self.state.lock();
        let is_first = !state.lookups.contains_key(&scope);
        state.lookups.entry(scope).or_default().extend(attempt);
        is_first
    }

    pub(crate) fn remove_waiting(&self, attempt: Attempt) {
        for waiting in self.state.lock().lookups.values_mut() {
            waiting.remove(&attempt);
        }
    }

    /// Stores the result of a lookup and returns the calls that waited for it.
    pub(crate) fn resolved(
        &self,
        scope: Scope,
        set: Option<&Arc<Providers>>,
        node: PeerId,
        now: Instant,
    ) -> Vec<Attempt> {
        let mut state = self.state.lock();
        match set {
            Some(set) => state.apply(set, node, now),
            None => state.set = None,
        }
        if scope == Scope::All {
            state.widest = set.map(|set| set.revision);
        }
        state.lookups.remove(&scope).into_iter().flatten().collect()
    }

    pub(crate) fn view(&self, now: Instant) -> Vec<InstanceView> {
        self.state.lock().balancer.snapshot(now)
    }

    /// Whether no call or lookup uses it. The answer holds only while the table of procedures is locked.
    fn is_idle(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) == 1 && self.state.lock().lookups.is_empty()
    }

    fn had_provider_on(&self, is_node: impl Fn(&PeerId) -> bool) -> bool {
        self.state.lock().last_set.iter().flat_map(|set| &set.instances).any(|provider| is_node(&provider.node))
    }
}

impl State {
    /// A strategy that depends on the whole set never takes a part of it without having asked for the rest.
    fn suffices_for(&self, strategy: Strategy) -> bool {
        self.set.as_ref().is_some_and(|set| match strategy {
            Strategy::All => set.unlisted.is_empty(),
            Strategy::Sticky => !self.lacks_others(),
            _ => true,
        })
    }

    /// Whether nodes are missing from the set that have not been asked. A silent node must not delay every call.
    fn lacks_others(&self) -> bool {
        self.set.as_ref().is_some_and(|set| !set.unlisted.is_empty() && self.widest != Some(set.revision))
    }

    fn unavailable(&self, now: Instant) -> Unavailable {
        let Self { balancer, .. } = self;
        Unavailable {
            providers: balancer.len(),
            next: balancer.next_probe(now),
            unreachable: balancer.is_any_unreachable(),
        }
    }

    /// Updates the provider set from discovery. Returns `false` if a lookup is needed.
    fn refresh(&mut self, name: &str, node: PeerId, directory: &dyn Directory, now: Instant) -> bool {
        // Read the revision first, so that a concurrent change causes another update.
        let revision = directory.revision();
        if self.set.is_some()
            && self.seen == revision
            && now.saturating_duration_since(self.refreshed) < REFRESH_INTERVAL
        {
            return true;
        }
        let Some(set) = directory.providers_now(name) else {
            self.set = None;
            return false;
        };
        self.apply(&set, node, now);
        (self.seen, self.refreshed) = (revision, now);
        true
    }

    fn apply(&mut self, set: &Arc<Providers>, node: PeerId, now: Instant) {
        if self.set.as_ref().is_some_and(|known| known.revision == set.revision) {
            return;
        }
        let mut candidates: Vec<Candidate> = set.instances.iter().map(|provider| candidate(provider, node)).collect();

        // While a node is asked again, its providers get no calls, but keep their breakers and statistics.
        let mut awaited: HashSet<&PeerId> = set.unlisted.iter().collect();
        set.instances.iter().for_each(|provider| _ = awaited.remove(&provider.node));
        let kept = self.candidates.iter().filter(|former| awaited.contains(&former.id.node));
        candidates.extend(kept.map(|former| Candidate { health: ProviderHealth::Down, ..*former }));
        self.balancer.set(&candidates, now);
        self.candidates = candidates;

        let results = match self.last_set.replace(Arc::clone(set)) {
            Some(before) if all_remain(&before, set) => self.properties.results,
            _ => set.revision,
        };
        self.properties = Properties { results, ..properties_of(set) };
        self.set = Some(Arc::clone(set));
    }
}

const fn id_of(provider: &Provider) -> InstanceId {
    InstanceId { node: provider.node, id: provider.id }
}

fn candidate(provider: &Provider, node: PeerId) -> Candidate {
    Candidate {
        id: id_of(provider),
        local: provider.node == node,
        health: provider.health,
        concurrency: provider.procedure.concurrency,
    }
}

/// A call may go to any provider, so a property applies only if all of them declare it.
fn properties_of(set: &Providers) -> Properties {
    let mut providers = set.instances.iter().map(|provider| &provider.procedure);
    let Some(first) = providers.next() else { return Properties::default() };
    let agree = providers.all(|other| other.cache == first.cache);
    Properties {
        idempotent: set.instances.iter().all(|provider| provider.procedure.idempotent),
        cache: first.cache.clone().filter(|_| agree).map(Arc::new),
        results: set.revision,
    }
}

/// Whether every earlier provider is still present with the same settings, so that cached results remain valid. New
/// providers, changes of health and the way a provider was discovered make no difference.
fn all_remain(before: &Providers, now: &Providers) -> bool {
    let now: HashMap<InstanceId, &Provider> = now.instances.iter().map(|one| (id_of(one), one)).collect();
    before.instances.iter().all(|one| {
        now.get(&id_of(one)).is_some_and(|same| {
            (one.provider, one.instance, &one.procedure) == (same.provider, same.instance, &same.procedure)
        })
    })
}

/// The procedures that were called recently.
#[derive(Debug)]
pub(crate) struct Procedures {
    by_name: RwLock<HashMap<Arc<str>, Arc<Procedure>>>,
    max: usize,
    balance: BalanceConfig,
    retry: RetryConfig,
    since: Instant,
    hasher: DefaultHashBuilder,
}

impl Procedures {
    pub(crate) fn new(max: usize, balance: BalanceConfig, retry: RetryConfig, now: Instant) -> Self {
        let by_name = RwLock::default();
        Self { by_name, max: max.max(1), balance, retry, since: now, hasher: DefaultHashBuilder::default() }
    }

    pub(crate) fn get(&self, name: &str, now: Instant) -> Option<Arc<Procedure>> {
        let procedure = self.by_name.read().get(name).map(Arc::clone)?;
        procedure.used.store(self.millis(now), Ordering::Relaxed);
        Some(procedure)
    }

    /// `name` must already be validated.
    pub(crate) fn get_or_insert(&self, name: &str, now: Instant) -> Arc<Procedure> {
        let mut by_name = self.by_name.write();
        if let Some(known) = by_name.get(name) {
            return Arc::clone(known);
        }
        if by_name.len() >= self.max {
            Self::make_room(&mut by_name, self.max);
        }
        let name: Arc<str> = name.into();
        let seed = std::hash::BuildHasher::hash_one(&self.hasher, &*name);
        let procedure = Procedure::new(Arc::clone(&name), self.balance.clone(), self.retry, seed, now);
        procedure.used.store(self.millis(now), Ordering::Relaxed);
        let procedure = Arc::new(procedure);
        by_name.insert(name, Arc::clone(&procedure));
        procedure
    }

    /// Evicts up to an eighth of the procedures, least recently used first. Those with open calls stay.
    fn make_room(by_name: &mut HashMap<Arc<str>, Arc<Procedure>>, max: usize) {
        let mut idle: Vec<_> = by_name
            .values()
            .filter(|procedure| procedure.is_idle())
            .map(|procedure| (procedure.used.load(Ordering::Relaxed), Arc::clone(&procedure.name)))
            .collect();
        idle.sort_unstable();
        for (_, name) in idle.into_iter().take(max / 8 + 1) {
            by_name.remove(&name);
        }
    }

    /// Evicts the procedures that are no longer called, and whose providers were all on nodes that are not up.
    pub(crate) fn forget_departed(&self, is_up: impl Fn(&PeerId) -> bool, now: Instant) {
        let Some(cutoff) = self.millis(now).checked_sub(KEPT_WITHOUT_PROVIDERS.as_millis() as u64) else { return };
        let is_unused = |procedure: &Procedure| procedure.used.load(Ordering::Relaxed) <= cutoff;

        // Every call reads the table, so the scan does not lock it.
        let departed = self.all().into_iter().filter(|one| is_unused(one) && !one.had_provider_on(&is_up));
        let names: Vec<_> = departed.map(|procedure| Arc::clone(&procedure.name)).collect();

        for name in names {
            let mut by_name = self.by_name.write();
            if by_name.get(&name).is_some_and(|procedure| is_unused(procedure) && procedure.is_idle()) {
                by_name.remove(&name);
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.by_name.read().len()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Procedure>> {
        self.by_name.read().values().cloned().collect()
    }

    fn millis(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.since).as_millis() as u64
    }
}
