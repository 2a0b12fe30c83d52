//! One call meets events in random orders, also those that only a race between the router's tasks would bring about.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::select;
use sinew_access::Permit;
use sinew_connection::CallQueue;
use sinew_core::Budget;
use sinew_observe::{Metrics, Registry};
use sinew_wire::call::{Data, DataFlags, Flags, Reply, Status, Strategy as Choice, refused_body};
use sinew_wire::{PeerId, Refusal};

use super::{AttemptState, Caching, Call, Cause, Execution, Forward, Mobility, ReplyTo, Route, Silence, Spec, Stage};
use crate::calls::config::CallsConfig;
use crate::calls::id::{Attempt, CallId};
use crate::calls::link::{CallLink, PeerKind};
use crate::calls::procedure::{Picked, Procedure};
use crate::calls::procedures::Procedures;
use crate::calls::provider::LocalProvider;
use crate::calls::replies::refused;
use crate::calls::table::{Stepped, Table};
use crate::calls::tally::Tally;
use crate::choice::{InstanceId, Pick};

const DEADLINE: Duration = Duration::from_secs(10);
const WINDOW: u32 = 1_000;

/// The statuses which promise that a call was not executed.
const DENIALS: [Status; 5] =
    [Status::NotSent, Status::Overloaded, Status::NoProvider, Status::NoPeers, Status::Refused];

#[derive(Debug, Clone, Copy)]
enum Event {
    /// The provider 0 is local. The others are on other nodes.
    Choose {
        provider: u8,
        is_idempotent: bool,
    },
    Queue,
    Dispatch,
    AwaitProvider,
    /// This node fails an attempt, and allows a retry.
    Fail(Status),
    /// This node ends the call because it drains.
    Drain,
    Written,
    Unwritten,
    Reply(Status),
    ProviderData,
    Accept,
    Silence,
    CallerData {
        is_last: bool,
    },
    CallerCredit,
    Slow,
    Hedged,
    HedgeEnded(Status),
    Tick,
    /// The node ends the call, whatever its stage.
    Abort(Cause),
}

fn event() -> impl Strategy<Value = Event> {
    let retried = || select(&[Status::NotSent, Status::Overloaded, Status::Unknown][..]);
    let status = || prop_oneof![4 => retried(), 1 => select(&Status::ALL[..])];
    let simple =
        [Event::Queue, Event::AwaitProvider, Event::Unwritten, Event::ProviderData, Event::Accept, Event::Tick];
    prop_oneof![
        12 => (0..3_u8, prop::bool::weighted(0.7))
            .prop_map(|(provider, is_idempotent)| Event::Choose { provider, is_idempotent }),
        24 => select(&[Event::Dispatch, Event::Written][..]),
        20 => select(&[Event::Silence, Event::Slow, Event::Hedged, Event::CallerCredit][..]),
        10 => select(simple.to_vec()),
        4 => any::<bool>().prop_map(|is_last| Event::CallerData { is_last }),
        4 => status().prop_map(Event::Reply),
        3 => retried().prop_map(Event::Fail),
        2 => status().prop_map(Event::HedgeEnded),
        2 => select(&[Event::Drain, Event::Abort(Cause::Denied), Event::Abort(Cause::Lost)][..]),
    ]
}

/// What has really happened to a request or a hedge.
#[derive(Debug)]
struct Sent {
    id: Attempt,
    /// `None` for a hedge.
    link: Option<Arc<CallLink>>,
    is_idempotent: bool,
    is_writing: bool,
    /// Until its provider denies that, before it has sent any data.
    may_have_run: bool,
    has_sent_data: bool,
    has_accepted: bool,
    has_replied: bool,
    is_released: bool,
    /// The credit that its provider knows of.
    window: u32,
}

struct World {
    table: Table,
    id: CallId,
    config: CallsConfig,
    procedure: Arc<Procedure>,
    local: Arc<LocalProvider>,
    links: [Arc<CallLink>; 3],
    budget: Arc<Budget>,
    now: Instant,
    flags: Flags,
    /// The latest choice, and whether the call is idempotent there.
    chosen: (u8, bool),
    sent: Vec<Sent>,
    /// A hedge that is in the table, and that its parent does not know of yet.
    opened: Option<(Attempt, CallId)>,
    /// The attempt whose data has gone to the caller.
    streaming: Option<Attempt>,
    execution: Execution,
    ends: usize,
}

fn node(n: u8) -> PeerId {
    PeerId::from_public_key([n; 32])
}

fn link(n: u8, kind: PeerKind) -> Arc<CallLink> {
    Arc::new(CallLink::new(n.into(), node(n), kind, Permit::unrestricted(), CallQueue::new(0)))
}

impl World {
    fn new(metrics: &Metrics, flags: Flags, is_routed: bool, is_endless: bool, memory: usize) -> Self {
        let (now, config) = (Instant::now(), CallsConfig::default());
        let procedures = Procedures::new(1, config.balance.clone(), config.retry, metrics.procedures.clone(), now);
        let procedure = procedures.get_or_insert("a", now);
        let links = [link(0, PeerKind::Client { session: 0 }), link(1, PeerKind::Node), link(2, PeerKind::Node)];
        let local = Arc::new(LocalProvider::new((0, 0), ("a".into(), 0), Arc::clone(&links[0]), 1, (1, 1), now));

        let spec = Spec {
            reply_to: ReplyTo::Peer { link: link(9, PeerKind::Node), number: 0 },
            caller: node(9),
            login: Bytes::new(),
            hides_failures: false,
            inquiry: None,
            flags,
            priority: 0,
            key: None,
            request: Bytes::new(),
            opened: now,
            mobility: Mobility::Fixed,
            span: None,
            _memory: None,
        };
        let route = is_routed.then(|| Box::new(Route::new(Arc::clone(&procedure), Choice::Balanced, Caching::Never)));
        let mut call = Call::new(spec, route, now + DEADLINE, WINDOW);
        if is_endless {
            call.make_endless(Tally::default().mark(), WINDOW);
        }

        let table = Table::new(1, 100, now);
        Self {
            id: table.insert(call).expect("the table is empty"),
            table,
            config,
            procedure,
            local,
            links,
            budget: Arc::new(Budget::new(memory)),
            now,
            flags,
            chosen: (0, flags.contains(Flags::IDEMPOTENT)),
            sent: Vec::new(),
            opened: None,
            streaming: None,
            execution: Execution::No,
            ends: 0,
        }
    }

    /// The event concerns the attempt, or the request, that is `age` before the latest.
    fn apply(&mut self, event: Event, age: u8) {
        let latest = self.table.update(self.id, |call| Some(call.attempt().id.index)).unwrap_or_default();
        self.apply_to_attempt(event, self.id.attempt(latest.saturating_sub(age)));

        let mut requests = self.sent.iter().enumerate().rev().filter_map(|(at, sent)| Some((at, sent.link.clone()?)));
        if let Some((at, link)) = requests.nth(age.into()) {
            self.apply_to_request(event, at, &link);
        }

        let state = self.table.update(self.id, |call| Some((call.execution, call.attempt().id, call.window)));
        let Some((execution, current, window)) = state else { return };
        assert!(execution >= std::mem::replace(&mut self.execution, execution), "it has forgotten an execution");
        // A silent attempt misses the credit that is granted during its silence.
        let is_served = |sent: &&Sent| sent.id == current && !sent.is_writing && !sent.is_released;
        if let Some(sent) = self.sent.iter().find(is_served).filter(|_| execution == Execution::No) {
            assert_eq!(sent.window, window, "the provider has missed credit");
        }
    }

    fn apply_to_attempt(&mut self, event: Event, attempt: Attempt) {
        let (id, now) = (self.id, self.now);
        match event {
            Event::Choose { provider, is_idempotent } => {
                let id = InstanceId { node: node(provider), id: 0 };
                let pick = Pick {
                    id,
                    probe: false,
                    weight: 1,
                    forced: false,
                    is_streaming: false,
                    ahead: 0,
                    slot: 0,
                    serial: 0,
                };
                let picked = Picked { pick, idempotent: is_idempotent, series: None, answerer: None };
                let choose = |call: &mut Call| call.on_routing().and_then(|_| call.on_chosen(picked, node(0)));
                if self.table.with(attempt, choose).flatten().is_some() {
                    self.chosen = (provider, is_idempotent || self.flags.contains(Flags::IDEMPOTENT));
                }
            }
            Event::Queue => _ = self.table.with(attempt, |call| call.on_queued(&self.local, 0, &self.config, now)),
            Event::Dispatch => {
                let link = Arc::clone(&self.links[usize::from(self.chosen.0)]);
                let to = match self.chosen.0 {
                    0 => Stage::AtProvider(Arc::clone(&self.local)),
                    _ => Stage::AtNode(Arc::clone(&link)),
                };
                if let Some(Some(dispatch)) = self.table.with(attempt, |call| call.on_dispatch(to, now)) {
                    self.send(attempt, Some(link), dispatch.head.window);
                }
            }
            Event::AwaitProvider => {
                let procedure = Arc::clone(&self.procedure);
                let stage = Stage::AwaitingProvider { procedure, ticket: 0, status: Status::NoProvider };
                self.table.with(attempt, |call| call.on_wait(stage));
            }
            Event::Fail(status) => self.end_attempt(attempt, None, &Reply::failure(0, status, "")),
            Event::Drain => {
                let body = refused_body(&Refusal::Draining);
                self.end_if(Cause::Replied, &refused(&body), |call| call.is_ended_by(attempt, None, &refused(&body)));
            }
            Event::Abort(cause) => self.end_if(cause, &refused(&refused_body(&Refusal::Closed)), |_| true),
            Event::CallerData { is_last } => {
                let flags = if is_last { DataFlags::END } else { DataFlags::default() };
                let data = Data { call: 0, flags, body: b"x" };
                match self.table.step(id, |call| call.on_caller_data(&data, &self.budget)) {
                    Stepped::Kept(Ok(Forward::To(_, number))) => _ = self.written(number),
                    Stepped::Taken(call) => self.finish(call, Cause::Lost, &Reply::failure(0, Status::Overloaded, "")),
                    _ => {}
                }
            }
            Event::CallerCredit => {
                let granted = self.table.update(id, |call| call.on_caller_credit(7, u32::MAX).ok());
                if let Some((Forward::To(_, number), bytes)) = granted {
                    self.written(number).window += bytes;
                }
            }
            Event::Slow if self.opened.is_none() => {
                let hedge = self.table.with(attempt, |call| call.on_slow(Duration::ZERO, now)).flatten();
                self.opened = hedge.and_then(|hedge| self.table.insert(hedge)).map(|hedge| (attempt, hedge));
            }
            Event::Hedged => match self.opened.take() {
                Some((slow, hedge)) if self.table.with(slow, |call| call.on_hedged(hedge)) == Some(true) => {
                    self.send(hedge.attempt(0), None, 0);
                }
                unwanted => self.cancel(unwanted.map(|(_, hedge)| hedge)),
            },
            Event::HedgeEnded(status) => {
                let Some(sent) = self.sent.iter_mut().find(|sent| sent.link.is_none() && !sent.is_released) else {
                    return;
                };
                (sent.may_have_run, sent.is_released) = (!DENIALS.contains(&status), true);
                let hedge = self.table.take_if(sent.id.call, |_| true).expect("the hedge is open");
                if let Stepped::Taken(call) = self.table.step(id, |call| call.on_hedge_ended(hedge.attempt(), status)) {
                    self.finish(call, Cause::HedgeWon, &Reply::failure(0, status, ""));
                }
            }
            Event::Tick => self.tick(DEADLINE / 3),
            _ => {}
        }
    }

    /// The events that only the writer or the receiver of a request can cause.
    fn apply_to_request(&mut self, event: Event, at: usize, link: &CallLink) {
        let (sent, now) = (&mut self.sent[at], self.now);
        let attempt = sent.id;
        match event {
            Event::Written if sent.is_writing => {
                let (credit, early) = self.table.with(attempt, Call::on_written).unwrap_or_default();
                (sent.is_writing, sent.window) = (early.is_some(), sent.window + credit);
            }
            Event::Unwritten if sent.is_writing && !(sent.has_sent_data || sent.has_accepted || sent.has_replied) => {
                self.table.with(attempt, Call::on_unwritten);
                self.sent.remove(at);
            }
            Event::Reply(status) if !sent.has_replied => {
                let reply = Reply { code: (status == Status::TimedOut).into(), ..Reply::failure(0, status, "") };
                (sent.has_replied, sent.may_have_run) = (true, sent.has_sent_data || !DENIALS.contains(&status));
                self.end_attempt(attempt, Some(link), &reply);
            }
            Event::ProviderData | Event::Accept if !sent.has_replied => {
                let accepts = matches!(event, Event::Accept);
                sent.has_accepted |= accepts;
                sent.has_sent_data |= !accepts;
                self.resume(attempt, link);
                let flags = if accepts { DataFlags::ACCEPTED } else { DataFlags::default() };
                let data = Data { call: 0, flags, body: &[] };
                let Some(Some(answered)) = self.table.with(attempt, |call| call.on_provider_data(link, &data, now))
                else {
                    return;
                };
                assert_eq!(*self.streaming.get_or_insert(attempt), attempt, "two attempts answer the caller");
                self.cancel(answered.hedge);
            }
            Event::Silence => match self.table.with(attempt, |call| call.on_silence(link, self.config.attempts, now)) {
                Some(Some(Silence::Tell(..))) => assert!(sent.is_idempotent, "another node is told to repeat it"),
                Some(Some(Silence::Fail)) => self.end_attempt(attempt, None, &Reply::failure(0, Status::Unknown, "")),
                Some(Some(Silence::Beside(hedge))) => self.cancel(hedge),
                _ => {}
            },
            _ => {}
        }
    }

    fn send(&mut self, id: Attempt, link: Option<Arc<CallLink>>, window: u32) {
        assert_eq!(self.streaming, None, "it is sent again after its answer has begun");
        for earlier in &self.sent {
            assert_ne!(earlier.id, id, "an attempt is sent twice");
            assert!(earlier.is_idempotent || !earlier.may_have_run, "it is sent again after it may have run");
        }
        self.sent.push(Sent {
            id,
            link,
            is_idempotent: self.chosen.1,
            is_writing: true,
            may_have_run: true,
            has_sent_data: false,
            has_accepted: false,
            has_replied: false,
            is_released: false,
            window,
        });
    }

    /// The request that a frame with this call number follows.
    fn written(&mut self, number: u64) -> &mut Sent {
        let sent = self.sent.iter_mut().find(|sent| sent.id.number() == number && !sent.is_writing);
        sent.expect("no frame overtakes its request")
    }

    fn end_attempt(&mut self, attempt: Attempt, from: Option<&CallLink>, reply: &Reply<'_>) {
        match self.table.step(self.id, |call| call.on_reply(attempt, from, reply, self.config.attempts, self.now)) {
            Stepped::Taken(call) => self.finish(call, if from.is_some() { Cause::Replied } else { Cause::Lost }, reply),
            Stepped::Kept(retry) => {
                self.release(&retry.failed);
                self.cancel(retry.hedge);
            }
            Stepped::Nothing => {
                if reply.status == Status::Ok && from.is_some_and(|link| self.resume(attempt, link)) {
                    self.end_if(Cause::Replied, reply, |call| call.is_ended_by(attempt, None, reply));
                }
            }
        }
    }

    fn resume(&mut self, attempt: Attempt, link: &CallLink) -> bool {
        let retry = self.table.update(self.id, |call| call.on_silent_answer(attempt, link));
        retry.map(|retry| self.release(&retry)).is_some()
    }

    fn tick(&mut self, time: Duration) {
        self.now += time;
        if let Stepped::Taken(call) = self.table.step(self.id, |call| call.on_timer(self.now)) {
            let (cause, reply) = call.timeout();
            self.finish(call, cause, &reply);
        }
    }

    fn end_if(&mut self, cause: Cause, reply: &Reply<'_>, applies: impl FnOnce(&Call) -> bool) {
        if let Some(call) = self.table.take_if(self.id, applies) {
            self.finish(call, cause, reply);
        }
    }

    fn finish(&mut self, mut call: Box<Call>, cause: Cause, reply: &Reply<'_>) {
        self.ends += 1;
        let told = call.on_end(cause, reply, self.now).reply;
        call.silent().iter().chain([call.attempt()]).for_each(|attempt| self.release(attempt));
        call.children().for_each(|hedge| self.cancel(Some(hedge)));

        let denies = DENIALS.contains(&told.status) || (told.status == Status::TimedOut && told.code == 0);
        let invites_repeat = told.status == Status::Refused && matches!(told.refusal(), Ok(Refusal::Draining));
        for sent in self.sent.iter().filter(|sent| sent.may_have_run) {
            assert!(!denies || (invites_repeat && sent.is_idempotent), "{:?} after it may have run", told.status);
        }
    }

    fn release(&mut self, attempt: &AttemptState) {
        if let Some(sent) = self.sent.iter_mut().find(|sent| sent.id == attempt.id) {
            assert!(attempt.stage.is_dispatched(), "it has forgotten its provider");
            assert!(!std::mem::replace(&mut sent.is_released, true), "an attempt is released twice");
        }
    }

    fn cancel(&mut self, hedge: Option<CallId>) {
        let Some(hedge) = hedge else { return };
        assert!(self.table.take_if(hedge, |_| true).is_some(), "a hedge is cancelled twice");
        self.sent.iter_mut().filter(|sent| sent.id.call == hedge).for_each(|sent| sent.is_released = true);
    }
}

fn flags() -> impl Strategy<Value = Flags> {
    let all = [
        (Flags::IDEMPOTENT, 0.3),
        (Flags::HEDGE, 0.6),
        (Flags::MORE, 0.3),
        (Flags::MOVABLE, 0.7),
        (Flags::ITEMS_OUT, 0.2),
    ];
    all.map(|(flag, share)| prop::option::weighted(share, Just(flag)))
        .prop_map(|flags| flags.into_iter().flatten().fold(Flags::default(), Flags::with))
}

thread_local! {
    static METRICS: Metrics = Metrics::new(&mut Registry::default());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]
    #[test]
    fn a_call_ends_once_and_never_hides_or_repeats_an_execution(
        flags in flags(),
        is_routed in prop::bool::weighted(0.9),
        is_endless in prop::bool::weighted(0.1),
        memory in select(&[0, 1 << 20][..]),
        events in prop::collection::vec((event(), select(&[0, 0, 0, 0, 0, 0, 1, 1, 2][..])), 0..80),
    ) {
        let mut world = METRICS.with(|metrics| World::new(metrics, flags, is_routed, is_endless, memory));
        events.into_iter().for_each(|(event, age)| world.apply(event, age));

        world.apply(Event::Hedged, 0);
        world.table.update(world.id, |call| call.is_endless().then(|| call.on_drain(world.now)));
        world.tick(DEADLINE);
        prop_assert_eq!((world.ends, world.table.open()), (1, 0));
        prop_assert!(world.sent.iter().all(|sent| sent.is_released), "an attempt keeps its slot");
    }
}
