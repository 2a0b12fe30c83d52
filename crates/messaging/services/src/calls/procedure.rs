//! The routing state of each procedure, on the caller's node.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use sinew_observe::{CallSeries, ProcedureMetrics};
use sinew_wire::call::{Status, Strategy};
use sinew_wire::{CachePolicy, PeerId, ProviderHealth};

use crate::calls::answered_by::Answerers;
use crate::calls::directory::Directory;
use crate::calls::handled::Handled;
use crate::calls::id::Attempt;
use crate::calls::sticky::KeyHash;
use crate::calls::waiting::{Offer, WaitingCalls};
use crate::choice::{
    Balancer, Candidate, Choice, InstanceId, InstanceView, KeyPosition, Outcome, Pick, RetryBudget, Urgency,
};
use crate::find::{Provider, Providers, Scope};

/// How often an unchanged provider set is read from discovery again. Discovery refreshes only the sets that are read.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// The latency assumed until the procedure's 95th percentile is known.
const ASSUMED_P95: Duration = Duration::from_secs(1);

/// A procedure that clients of this node call.
///
/// The calls for one version have a `Procedure` of their own, which knows only the providers of that version. So no
/// retry, hedge or move of such a call can reach another one.
#[derive(Debug)]
pub(crate) struct Procedure {
    pub(crate) name: Arc<str>,
    /// The name, followed by the version if there is one.
    pub(crate) key: Arc<str>,
    pub(crate) version: Option<Arc<str>>,
    /// For a version: keeps the whole procedure in the table, because offers name only that.
    _whole: Option<Arc<Self>>,
    versions: Mutex<Vec<Weak<Self>>>,
    metrics: ProcedureMetrics,
    /// Time of the last call, in milliseconds since the node started.
    pub(crate) used: AtomicU64,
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
    /// The series of each listed provider's version, by the balancer's slots.
    series: Vec<Option<Arc<CallSeries>>>,
    answerers: Answerers,
    /// Counts the calls for which no provider was chosen, while `set` has this revision.
    own_series: Option<(Option<u64>, Arc<CallSeries>)>,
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
    /// Those to call.
    pub(crate) picks: Vec<(Picked, Provider)>,
    /// Those that cannot be called.
    pub(crate) missed: Vec<Provider>,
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

/// A provider that was chosen, and is already counted as started.
#[derive(Debug, Clone)]
pub(crate) struct Picked {
    pub(crate) pick: Pick,
    /// Whether the procedure is idempotent.
    pub(crate) idempotent: bool,
    pub(crate) series: Option<Arc<CallSeries>>,
    pub(crate) answerer: Option<Arc<[u8]>>,
}

/// The result of choosing a provider.
#[derive(Debug)]
pub(crate) enum Chosen {
    One(Picked),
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
    /// Says why, if the providers want no calls.
    pub(crate) resting: Option<&'static str>,
    /// Whether some nodes have not listed their providers.
    pub(crate) is_partial: bool,
}

impl Procedure {
    /// `part` is the whole procedure and a version, if this one is for the calls for that version.
    pub(crate) fn new(
        key: Arc<str>,
        part: Option<(&Arc<Self>, &str)>,
        balancer: Balancer,
        retries: RetryBudget,
        metrics: ProcedureMetrics,
        now: Instant,
    ) -> Arc<Self> {
        let (whole, version) = part.unzip();
        let procedure = Arc::new(Self {
            name: Arc::clone(whole.map_or(&key, |whole| &whole.name)),
            key,
            version: version.map(Arc::from),
            _whole: whole.cloned(),
            versions: Mutex::default(),
            metrics,
            used: AtomicU64::new(0),
            waiters: Mutex::default(),
            waiting: Arc::default(),
            state: Mutex::new(State {
                balancer,
                candidates: Vec::new(),
                series: Vec::new(),
                answerers: Answerers::default(),
                own_series: None,
                retries,
                set: None,
                seen: 0,
                refreshed: now,
                properties: Properties::default(),
                last_set: None,
                widest: None,
                lookups: BTreeMap::new(),
            }),
        });

        if let Some(whole) = whole {
            let mut versions = whole.versions.lock();
            versions.retain(|other| other.strong_count() > 0);
            versions.push(Arc::downgrade(&procedure));
        }
        procedure
    }

    /// Whether its calls may go to this provider.
    fn admits(&self, provider: &Provider) -> bool {
        self.version.is_none() || self.version == provider.release
    }

    /// The series of a call for which no provider was chosen. Its version is the one that it has asked for, or else the
    /// one that all providers have.
    pub(crate) fn series_without_choice(&self, asked: Option<&str>) -> Arc<CallSeries> {
        if let Some(version) = asked {
            return self.metrics.without_provider(&self.name, version);
        }

        let mut state = self.state.lock();
        let revision = state.set.as_ref().map(|set| set.revision);
        if let Some((_, series)) = state.own_series.as_ref().filter(|(made_for, _)| *made_for == revision) {
            return Arc::clone(series);
        }

        let providers = state.set.iter().flat_map(|set| &set.instances).filter(|one| self.admits(one));
        let versions: HashSet<_> = providers.map(|one| one.release.as_deref().unwrap_or_default()).collect();
        let series = match Vec::from_iter(versions)[..] {
            [] => self.metrics.without_provider(&self.name, self.version.as_deref().unwrap_or_default()),
            [shared] => self.metrics.of_provider(&self.name, shared),
            _ => self.metrics.of_provider(&self.name, ""),
        };
        state.own_series = Some((revision, Arc::clone(&series)));
        series
    }

    /// Passes an offer to the waiting calls for the provider's version, or else to the others. Returns whether it is taken.
    pub(crate) fn offer(&self, offer: Offer, now: Instant) -> bool {
        let versions: Vec<_> = self.versions.lock().iter().filter_map(Weak::upgrade).collect();
        let mut wanting = versions.iter().filter(|one| one.waiting.len() > 0);
        wanting.any(|one| one.weight_of_taker(&offer.from, now).is_some() && one.waiting.offer(offer))
            || self.waiting.offer(offer)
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
            state.apply(self, all, node, now);
        } else if !state.refresh(self, node, directory, now) || !state.suffices_for(how.strategy) {
            return Chosen::Unknown;
        } else if state.lacks_others() && state.balancer.has_only_failing_locals() {
            return Chosen::Failing;
        }
        if may_use_cache && state.properties.cache.is_some() {
            return Chosen::Cacheable(state.properties.clone());
        }
        match state.balancer.choose(how, exclude, now) {
            Some(pick) => {
                if exclude.is_empty() {
                    state.retries.called();
                }
                Chosen::One(state.start(pick, now))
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
        let named = state.named(self, (node, directory), all, is_named, now);
        if named.is_empty() {
            return Chosen::Unknown;
        }

        let pick = state.balancer.choose_all(now).find(|pick| named.contains(&pick.id) && !exclude.contains(&pick.id));
        let Some(pick) = pick else {
            let is_down = named.iter().all(|id| state.balancer.is_down(id));
            let resting = is_down.then_some("that instance has set its health to down");
            return Chosen::Unavailable(Unavailable { resting, ..state.unavailable(now) });
        };
        Chosen::One(state.start(pick, now))
    }

    /// The provider that the caller has named, whether or not it takes calls.
    pub(crate) fn find_named(
        &self,
        discovery: (PeerId, &dyn Directory),
        all: Option<&Arc<Providers>>,
        is_named: impl Fn(&Provider) -> bool,
        now: Instant,
    ) -> Option<InstanceId> {
        self.state.lock().named(self, discovery, all, is_named, now).first().copied()
    }

    /// The providers that may take over calls which wait elsewhere. Returns `None` if a lookup is needed.
    pub(crate) fn takers(&self, (node, directory): (PeerId, &dyn Directory), now: Instant) -> Option<Vec<InstanceId>> {
        let mut state = self.state.lock();
        state.refresh(self, node, directory, now).then(|| state.balancer.takers(now))
    }

    /// The weight of a provider, if it is among the [`Self::takers`].
    pub(crate) fn weight_of_taker(&self, id: &InstanceId, now: Instant) -> Option<u16> {
        self.state.lock().balancer.choose_taker(id, now).map(|pick| pick.weight)
    }

    /// Like [`Self::choose`], for a call to which this provider has offered a slot.
    pub(crate) fn choose_taker(&self, id: &InstanceId, now: Instant) -> Option<Picked> {
        let mut state = self.state.lock();
        let pick = state.balancer.choose_taker(id, now)?;
        Some(state.start(pick, now))
    }

    /// Like [`Self::choose`], with [`Balancer::choose_in_time`].
    pub(crate) fn choose_in_time(
        &self,
        (node, directory): (PeerId, &dyn Directory),
        urgency: Urgency,
        exclude: &[InstanceId],
        now: Instant,
    ) -> Option<Picked> {
        let mut state = self.state.lock();
        // Without a fresh set, the balancer still has the previous one.
        state.refresh(self, node, directory, now);

        let pick = state.balancer.choose_in_time(urgency, exclude, now)?;
        Some(state.start(pick, now))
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
            state.apply(self, all, node, now);
        } else if !state.refresh(self, node, directory, now) || !state.suffices_for(Strategy::All) {
            return None;
        }

        let set = state.set.clone()?;

        // Read before and after the set, because a node may pass from either to the other.
        unseen.extend(directory.unseen(&self.name));
        awaited.extend(directory.arriving());
        let may_lack = |other: &PeerId| *other == node || set.instances.iter().all(|one| one.node != *other);
        awaited.retain(may_lack);
        awaited.extend(&set.unlisted);
        let (new, doubtful) = handled.add(&set, (directory, &self.name), &mut awaited);
        awaited.sort_unstable();
        awaited.dedup();
        unseen.retain(|other| may_lack(other) && !awaited.contains(other));
        unseen.sort_unstable();
        unseen.dedup();

        let available: HashMap<InstanceId, Pick> = state.balancer.choose_all(now).map(|pick| (pick.id, pick)).collect();
        let mut picks = Vec::new();
        let mut missed: Vec<_> = doubtful.into_iter().filter(|one| self.admits(one)).cloned().collect();
        for one in new.into_iter().filter(|one| self.admits(one)) {
            if let Some(pick) = available.get(&id_of(one)) {
                picks.push((Picked { idempotent: false, ..state.start(*pick, now) }, one.clone()));
            } else if one.health != ProviderHealth::Down {
                missed.push(one.clone());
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
        state.refresh(self, node, directory, now) && state.balancer.choose_all(now).any(|pick| fits(&pick.id))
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

    /// See [`Balancer::streaming`].
    pub(crate) fn streaming(&self, pick: &Pick, latency: Duration, now: Instant) {
        self.state.lock().balancer.streaming(pick, latency, now);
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
            Some(set) => state.apply(self, set, node, now),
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
    pub(crate) fn is_idle(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) == 1 && self.state.lock().lookups.is_empty()
    }

    /// Asks for the series of its providers again. The metrics may have had no room for them before.
    pub(crate) fn renew_series(&self) {
        let mut state = self.state.lock();
        state.own_series = None;
        let Some(set) = &state.set else { return };

        let providers: Vec<&Provider> = set.instances.iter().filter(|one| self.admits(one)).collect();
        state.series = series_by_slot(self, &providers, &state.balancer);
    }
}

impl State {
    fn start(&mut self, pick: Pick, now: Instant) -> Picked {
        self.balancer.started(&pick, now);
        let series = self.series.get(pick.slot as usize).cloned().flatten();
        Picked { pick, idempotent: self.properties.idempotent, series, answerer: self.answerers.of(&pick) }
    }

    /// The providers that a caller has named. Empty if a lookup may be needed.
    fn named(
        &mut self,
        procedure: &Procedure,
        (node, directory): (PeerId, &dyn Directory),
        all: Option<&Arc<Providers>>,
        is_named: impl Fn(&Provider) -> bool,
        now: Instant,
    ) -> Vec<InstanceId> {
        if let Some(all) = all {
            self.apply(procedure, all, node, now);
        } else if !self.refresh(procedure, node, directory, now) {
            return Vec::new();
        }

        let providers = self.set.iter().flat_map(|set| &set.instances);
        providers.filter(|one| is_named(one) && procedure.admits(one)).map(id_of).collect()
    }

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
        let is_partial = self.set.as_ref().is_some_and(|set| !set.unlisted.is_empty());
        let is_resting = !balancer.is_empty() && balancer.is_resting();
        let why = match is_partial {
            true => "no provider takes calls, but a node that may have one has not answered",
            false => {
                "every provider that suits the call is down, or has the weight 0. A call that names an instance ignores its weight"
            }
        };
        Unavailable {
            providers: balancer.len(),
            next: balancer.next_probe(now),
            unreachable: balancer.is_any_unreachable(),
            resting: is_resting.then_some(why),
            is_partial,
        }
    }

    /// Updates the provider set from discovery. Returns `false` if a lookup is needed.
    fn refresh(&mut self, procedure: &Procedure, node: PeerId, directory: &dyn Directory, now: Instant) -> bool {
        // Read the revision first, so that a concurrent change causes another update.
        let revision = directory.revision();
        if self.set.is_some()
            && self.seen == revision
            && now.saturating_duration_since(self.refreshed) < REFRESH_INTERVAL
        {
            return true;
        }
        let Some(set) = directory.providers_now(&procedure.name) else {
            self.set = None;
            return false;
        };
        self.apply(procedure, &set, node, now);
        (self.seen, self.refreshed) = (revision, now);
        true
    }

    fn apply(&mut self, procedure: &Procedure, set: &Arc<Providers>, node: PeerId, now: Instant) {
        if self.set.as_ref().is_some_and(|known| known.revision == set.revision) {
            return;
        }
        let providers: Vec<&Provider> = set.instances.iter().filter(|one| procedure.admits(one)).collect();
        let mut candidates: Vec<Candidate> = providers.iter().map(|provider| candidate(provider, set, node)).collect();

        // While a node is asked again, its providers get no calls, but keep their breakers and statistics.
        let mut awaited: HashSet<&PeerId> = set.unlisted.iter().collect();
        set.instances.iter().for_each(|provider| _ = awaited.remove(&provider.node));
        let kept = self.candidates.iter().filter(|former| awaited.contains(&former.id.node));
        candidates.extend(kept.map(|former| Candidate { health: ProviderHealth::Down, ..*former }));
        self.balancer.set(&candidates, now);
        self.candidates = candidates;
        self.series = series_by_slot(procedure, &providers, &self.balancer);
        self.answerers = Answerers::new(&providers, &self.balancer);

        let results = match self.last_set.replace(Arc::clone(set)) {
            Some(before) if all_remain(&before, set) => self.properties.results,
            _ => set.revision,
        };
        self.properties = Properties { results, ..properties_of(&providers) };
        self.set = Some(Arc::clone(set));
    }
}

const fn id_of(provider: &Provider) -> InstanceId {
    InstanceId { node: provider.node, id: provider.id }
}

fn candidate(provider: &Provider, set: &Providers, node: PeerId) -> Candidate {
    // All nodes must send a key to the same provider.
    let keys = match set.has_older_nodes {
        true => KeyPosition::of_instance(&provider.node, provider.id),
        false => KeyPosition::of_program((&provider.provider, provider.instance), provider.version, provider.id),
    };
    Candidate {
        id: id_of(provider),
        local: provider.node == node,
        health: provider.health,
        concurrency: provider.procedure.concurrency,
        weight: provider.weight,
        keys,
    }
}

fn series_by_slot(procedure: &Procedure, providers: &[&Provider], balancer: &Balancer) -> Vec<Option<Arc<CallSeries>>> {
    let mut by_version = HashMap::new();
    let mut by_slot = Vec::new();
    for provider in providers {
        let Some(slot) = balancer.slot(&id_of(provider)).map(|slot| slot as usize) else { continue };
        let version = provider.release.as_deref().unwrap_or_default();
        let series =
            by_version.entry(version).or_insert_with(|| procedure.metrics.of_provider(&procedure.name, version));

        by_slot.resize(by_slot.len().max(slot + 1), None);
        by_slot[slot] = Some(Arc::clone(series));
    }
    by_slot
}

/// A call may go to any provider, so a property applies only if all of them declare it.
fn properties_of(all: &[&Provider]) -> Properties {
    let mut providers = all.iter().map(|provider| &provider.procedure);
    let Some(first) = providers.next() else { return Properties::default() };
    let agree = providers.all(|other| other.cache == first.cache);
    Properties {
        idempotent: all.iter().all(|provider| provider.procedure.idempotent),
        cache: first.cache.clone().filter(|_| agree).map(Arc::new),
        results: 0,
    }
}

/// Whether every earlier provider is still present with the same settings, so that cached results remain valid. New
/// providers, changes of health and the way a provider was discovered make no difference.
fn all_remain(before: &Providers, now: &Providers) -> bool {
    let now: HashMap<InstanceId, &Provider> = now.instances.iter().map(|one| (id_of(one), one)).collect();
    before.instances.iter().all(|one| {
        now.get(&id_of(one)).is_some_and(|same| {
            (one.provider, one.instance, &one.procedure, &one.release)
                == (same.provider, same.instance, &same.procedure, &same.release)
        })
    })
}
