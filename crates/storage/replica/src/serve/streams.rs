//! The streams of one node, as the log and the rest of the node see them.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use sinew_access::Permit;
use sinew_connection::Outgoing;
use sinew_core::Budget;
use sinew_observe::{Health, Readings};
use sinew_pubsub::{Attendance, Origin, PubSub};
use sinew_store::Tables;
use sinew_stream::{Calendar, ClientId, Item, State};
use sinew_wire::entry::EntryLimits;
use sinew_wire::stream::{ConsumerInfo, Operation, Rejection, Response, StreamInfo};
use sinew_wire::{Features, PeerId};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::caller::Caller;
use super::capture::Settle;
use super::catalog::fetch::Source;
use super::catalog::{Catalog, follow};
use super::context::{AskUplink, Context};
use super::execute::{Executor, RELOAD_CATALOG, RELOAD_COPIES};
use super::local::Local;
use super::logins::Logins;
use super::metrics::{STREAM_GAUGES, by_stream, consumer_lag, refuses, table_limits, table_sizes};
use super::probe::probe;
use super::route::Router;
use super::session::StreamSession;
use super::{orphans, plain, schedules, sources};
use crate::channel::Channel;
use crate::error::LogError;
use crate::log::Log;
use crate::machine::{Application, Batch, Location};
use crate::outage::Outage;
use crate::tables::Failure;

const LEADER_POLL: Duration = Duration::from_millis(50);
const FLUSH_POLL: Duration = Duration::from_millis(5);

/// Serves stream requests on one node, with or without a replica. Its tasks end when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct Streams {
    context: Arc<Context>,
    opened: CancellationToken,
    _stop: Arc<DropGuard>,
}

impl Streams {
    /// Needs a tokio runtime. Open requests and unsent responses count against `budget`.
    pub fn start(log: Log, pubsub: PubSub, budget: Arc<Budget>, mesh: Option<Box<dyn Settle>>) -> Self {
        let executor = Arc::new(Executor::new(Arc::new(Local::new(log, &pubsub)), pubsub.clone(), mesh));
        let stopped = CancellationToken::new();
        tokio::spawn(stopped.clone().run_until_cancelled_owned(Arc::clone(&executor).run()));
        let local = Arc::clone(&executor.local);
        tokio::spawn(stopped.clone().run_until_cancelled_owned(orphans::run(Arc::clone(&local))));
        tokio::spawn(stopped.clone().run_until_cancelled_owned(sources::run(Arc::clone(&local))));
        tokio::spawn(stopped.clone().run_until_cancelled_owned(schedules::run(Arc::clone(&local))));

        let router = Router::start(executor, &stopped);
        let context =
            Arc::new(Context { router, local, pubsub, budget, stopped: stopped.clone(), uplink: OnceLock::new() });
        tokio::spawn(stopped.clone().run_until_cancelled_owned(plain::run(Arc::clone(&context))));
        Self { context, opened: CancellationToken::new(), _stop: Arc::new(stopped.drop_guard()) }
    }

    /// Waits for the local replica, if there is one, and then lets clients in. Call it after [`Log::start`].
    pub async fn open(&self, health: Health) {
        // A start that is cancelled must not leave others waiting.
        let _opened = self.opened.clone().drop_guard();
        self.local().log.started().await;
        self.context.router.executor.capture.resubscribe();

        let following = follow::start(Arc::clone(&self.context), health);
        tokio::spawn(self.context.stopped.clone().run_until_cancelled_owned(following));
    }

    /// Waits until [`Streams::open`] has returned. What a client published before that would miss its stream. Cancel safe.
    pub async fn opened(&self) {
        self.opened.cancelled().await;
    }

    /// Waits until the log has a leader, unless the realm has no log. Cancel safe.
    pub async fn leader_found(&self) {
        while let Err(Rejection::Unavailable(_)) = Source::Router(&self.context.router).version(None).await {
            tokio::time::sleep(LEADER_POLL).await;
        }
    }

    /// Since when this node has known no leader, if the realm has a store.
    pub fn outage(&self) -> watch::Receiver<Option<Outage>> {
        self.local().log.outage()
    }

    /// Whether a leader confirms a read of this node within 2.5 s. Cancel safe.
    pub async fn reaches_leader(&self) -> bool {
        probe(Arc::clone(&self.context)).await.is_ok_and(|answer| matches!(answer.response, Response::Streams(..)))
    }

    /// Waits until the plain publishes of this node's clients are stored, or their stream is full. Cancel safe.
    pub async fn flush(&self) {
        while self.context.pubsub.intake().unheld_bytes() > 0 {
            tokio::time::sleep(FLUSH_POLL).await;
        }
    }

    /// Captures no more plain publishes of other nodes, and waits until those that are queued are stored.
    /// Also recalls what is leased ahead.
    pub async fn store_queued(&self) {
        let executor = &self.context.router.executor;
        tokio::join!(executor.capture.finish(), executor.pulls.ahead.recall(|_| true));
    }

    /// What the log applies its batches to. Needs a tokio runtime.
    pub fn application(&self) -> Arc<dyn Application> {
        let executor = Arc::downgrade(&self.context.router.executor);
        Arc::new(Applier { executor, runtime: Handle::current(), stopped: self.context.stopped.clone() })
    }

    /// Starts serving a connection, with a task of its own. Call it when the first stream frame arrives.
    pub fn session(
        &self,
        origin: &Origin,
        permit: Permit,
        outgoing: Arc<Outgoing>,
        limits: EntryLimits,
        features: Features,
    ) -> StreamSession {
        let client = ClientId { peer: origin.peer, instance: origin.instance };
        StreamSession::start(&self.context, client, permit, outgoing, limits, features)
    }

    /// Serves a client that makes single requests. Its messages are stored under the id `peer`.
    pub fn caller(&self, peer: PeerId, permit: Permit) -> Caller {
        Caller { context: Arc::clone(&self.context), peer, permit, is_jetstream: false, reads_arrays: false }
    }

    /// The realm's streams, as far as this node knows them.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.context.router.executor.catalog
    }

    /// For the one index of the catalog on this node. Once this has returned, a stream is created or changed only after
    /// `reload` has ended, or after a second. That lasts while the returned future is polled, which never ends.
    pub async fn on_catalog_change<R: Fn() -> F, F: Future<Output = ()>>(
        &self,
        reload: R,
    ) -> impl Future<Output = ()> + use<R, F> {
        self.attend(RELOAD_CATALOG).await.answer(reload)
    }

    /// Like [`Streams::on_catalog_change`], for the node's one list of the streams that are copied.
    pub async fn on_copies_change<R: Fn() -> F, F: Future<Output = ()>>(
        &self,
        reload: R,
    ) -> impl Future<Output = ()> + use<R, F> {
        self.attend(RELOAD_COPIES).await.answer(reload)
    }

    /// Sets the node's access control. Only the first call counts. Until then, no schedule with an owner fires.
    pub fn set_logins(&self, logins: Logins) {
        self.local().logins.get_or_init(|| logins);
    }

    /// Makes the leader pause the schedules whose owners the new list revokes.
    pub fn access_changed(&self) {
        self.local().wake_streams();
    }

    /// Sets whom to ask how a copy is doing. Only the first call counts.
    pub fn set_uplink(&self, ask: AskUplink) {
        self.context.uplink.get_or_init(|| ask);
    }

    async fn attend(&self, topic: &'static str) -> Attendance {
        let attendance = self.context.pubsub.attend(topic);
        self.context.router.executor.settle().await;
        attendance
    }

    /// Takes the hub's wall clock, in milliseconds since 1970. It confirms this node's if the two agree.
    pub fn note_hub_clock(&self, date: u64) {
        self.local().log.note_hub_clock(date);
    }

    /// Signals when this node learns of other streams, or of another leader.
    pub fn topics_learned(&self) -> watch::Receiver<()> {
        self.local().topics_learned.subscribe()
    }

    /// The streams in this node's replica, sorted by name. Empty without a replica.
    pub fn streams(&self) -> Vec<StreamInfo> {
        self.local().state.read().streams().collect()
    }

    /// Up to `max` consumers of [`Streams::streams`] with their streams' names, those with the highest lag first.
    pub fn furthest_behind(&self, max: usize) -> Vec<(String, ConsumerInfo)> {
        self.local().state.read().furthest_behind(max)
    }

    /// The leased messages of a stream. Unlike a request, it recalls none.
    #[cfg(test)]
    pub(crate) fn leased(&self, stream: &str) -> u64 {
        self.local().state.read().consumers(stream).map(|consumer| consumer.in_progress).sum()
    }

    /// Registers the metrics.
    pub fn export(&self, readings: &Readings) {
        self.local().metrics.export(readings);
        let context = Arc::downgrade(&self.context);
        readings.gauge("store_waiting_bytes", "Memory of the plain publishes that wait to be stored", move || {
            context.upgrade().map_or(0, |context| context.pubsub.intake().bytes() as u64)
        });
        let context = Arc::downgrade(&self.context);
        let help = "MQTT messages of QoS 1 that were not stored, because their client sends them again";
        readings.counter("store_withdrawn", help, move || {
            context.upgrade().map_or(0, |context| context.pubsub.intake().withdrawn())
        });
        let ahead = Arc::clone(&self.context.router.executor.pulls.ahead);
        readings.gauge("pull_streaks", "Consumers whose quick pulls are counted", move || ahead.streaks() as u64);
        let catalog = Arc::downgrade(self.catalog());
        readings.gauge(
            "store_topics_unknown",
            "1 while acknowledgements wait until the stored topics are known",
            move || u64::from(catalog.upgrade().is_some_and(|catalog| catalog.is_in_doubt())),
        );
        for (name, help, value) in STREAM_GAUGES {
            readings.gauges_by(
                name,
                help,
                ["stream"],
                self.reading(move |local| by_stream(&local.state.read(), value)),
            );
        }
        let help = "Messages that a consumer has not acknowledged yet";
        readings.gauges_by(
            "consumer_lag",
            help,
            ["stream", "consumer"],
            self.reading(|local| consumer_lag(&local.state.read())),
        );
        readings.gauges_by(
            "stream_table_entries",
            "Entries in the bounded tables of the streams",
            ["table"],
            self.reading(all_table_sizes),
        );
        readings.gauges_by(
            "stream_table_limit",
            "The most entries in these tables",
            ["table"],
            self.reading(|local| table_limits(&local.state.read())),
        );
    }

    fn reading<T, R>(&self, read: R) -> impl Fn() -> Vec<T> + Send + Sync + use<T, R>
    where
        R: Fn(&Local) -> Vec<T> + Send + Sync,
    {
        let local = Arc::downgrade(self.local());
        move || local.upgrade().map(|local| read(&local)).unwrap_or_default()
    }

    fn local(&self) -> &Arc<Local> {
        &self.context.local
    }
}

fn all_table_sizes(local: &Local) -> Vec<([String; 1], u64)> {
    let mut sizes = table_sizes(&local.state.read());
    sizes.push((["patterns".to_owned()], local.metrics.patterns.load(Ordering::Relaxed)));
    sizes.push((["clock_steps".to_owned()], local.state.read().calendar().eras() as u64));
    sizes.push((["epochs".to_owned()], local.state.read().most_epochs() as u64));
    sizes.push((["read_ahead".to_owned()], local.read_ahead.pages() as u64));
    sizes.push((["kept_runs".to_owned()], local.read_ahead.blocks() as u64));
    sizes
}

struct Applier {
    /// Weak, because the executor owns the log, which owns this.
    executor: std::sync::Weak<Executor>,
    runtime: Handle,
    stopped: CancellationToken,
}

fn decode(snapshot: &[u8], tables: Arc<Tables>, failure: &Failure, pause: &mut dyn FnMut()) -> Result<State, LogError> {
    let state = State::restore(snapshot, failure.watch(tables), pause);
    failure.check()?;
    state.map_err(|error| LogError::Refused(error.to_string()))
}

impl Applier {
    fn local(&self) -> Option<Arc<Local>> {
        self.executor.upgrade().map(|executor| Arc::clone(&executor.local))
    }

    /// A batch that is not applied must stop the replica, or a later checkpoint would lack it.
    fn running(&self) -> Result<Arc<Local>, LogError> {
        self.local().ok_or_else(LogError::not_running)
    }
}

impl Application for Applier {
    fn restore(&self, snapshot: Option<&[u8]>, tables: Arc<Tables>, pause: &mut dyn FnMut()) -> Result<(), LogError> {
        let local = self.running()?;
        local.replace_state(State::default());
        local.failure.clear();
        let state = match snapshot {
            Some(snapshot) => decode(snapshot, tables, &local.failure, pause)?,
            None => State::new(local.failure.watch(tables)),
        };
        local.replace_state(state);
        local.read_ahead.clear();
        local.wake_all();
        Ok(())
    }

    fn apply(&self, batch: &Batch) -> Result<(), LogError> {
        self.running()?.apply(batch)
    }

    fn switch_format(&self, format: u8) {
        self.local().inspect(|local| local.state.write().switch_format(format));
    }

    fn migration(&self) -> Option<Bytes> {
        let local = self.local()?;
        let update = Operation::Update(local.state.read().lasting_dead_letters()?);
        let mut batch = BytesMut::new();
        Item::Unnumbered(local.log.node(), update).encode(crate::host::random(), &[], &mut batch);
        Some(batch.freeze())
    }

    fn recovered(&self, format: u8, clock: u64) {
        let Some(local) = self.local() else { return };
        let mut state = local.state.write();
        state.keep_dead_letters();
        state.switch_format(format);
        state.renew_stream_ids(clock);
        state.skip_ahead(clock);
    }

    fn snapshot(&self) -> Result<Vec<u8>, LogError> {
        Ok(self.running()?.state.read().snapshot())
    }

    fn whole_snapshot(&self, snapshot: &[u8], tables: Arc<Tables>) -> Result<Vec<u8>, LogError> {
        let failure = Failure::default();
        let whole = decode(snapshot, tables, &failure, &mut || {})?.whole_snapshot();
        failure.check().map(|()| whole)
    }

    fn check(&self) -> Result<(), LogError> {
        self.local().map_or(Ok(()), |local| local.failure.check())
    }

    fn full_streams(&self) -> usize {
        let Some(local) = self.local() else { return 0 };
        let state = local.state.read();
        state.streams().filter(|stream| refuses(&state, stream)).count()
    }

    fn held_blocks(&self, room: u64, version: &mut u64) -> Option<Vec<Location>> {
        let local = self.local()?;
        if local.state.read().replaced().bytes() > room {
            tracing::debug!(room, "the disk needs the room of replaced objects; their downloads end");
            local.state.write().shrink_replaced(room);
        }

        let state = local.state.read();
        let changes = state.replaced().changes();
        (std::mem::replace(version, changes) != changes).then(|| state.replaced().blocks())
    }

    fn first_uncopied_expiry(&self) -> Option<u64> {
        self.local()?.state.read().first_uncopied_expiry()
    }

    fn calendar(&self) -> Arc<Calendar> {
        self.local().map(|local| local.state.read().calendar()).unwrap_or_default()
    }

    fn next_due(&self) -> Option<u64> {
        self.executor.upgrade()?.local.state.read().next_due()
    }

    fn accept(&self, channel: Channel) {
        if let Some(executor) = self.executor.upgrade() {
            self.runtime.spawn(self.stopped.clone().run_until_cancelled_owned(executor.serve(channel)));
        }
    }
}
