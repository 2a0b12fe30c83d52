//! A publisher and a subscriber inside a node, without a link: what `pubsub.rs` times and `hot-paths` counts.

use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use sinew_access::{Login, Permit, Timestamp};
use sinew_connection::{Next, WriteBatch};
use sinew_core::Budget;
use sinew_observe::{Metrics, Registry};
use sinew_pubsub::{
    ClientState, Origin, PubSub, PubSubConfig, Publisher, Run, Submission, Subscription, SubscriptionSpec,
};
use sinew_topic::{Pattern, Topic};
use sinew_wire::entry::Entry;
use sinew_wire::{Features, PeerId, Policy};

/// The permit of a client with a role in a signed list.
pub(crate) fn restricted() -> Result<Permit, Box<dyn std::error::Error>> {
    let ((access, invite), key) = (crate::access_list::access_list()?, PeerId::from_public_key([1; 32]));
    let certificate = invite.certify("dev-1".parse()?, key, None);
    Ok(Permit::new(
        access.admit(&Login::Key(key, Some(&certificate)), sinew_access::Origin::Encrypted, Timestamp::from_unix(0))?,
        None,
    ))
}

/// A publisher and one subscriber of a pattern, and a block of entries to publish.
pub(crate) struct Pair {
    budget: Arc<Budget>,
    publisher: Publisher,
    state: Arc<ClientState>,
    subscription: Arc<Subscription>,
    block: Bytes,
    messages: u32,
}

impl Pair {
    pub(crate) fn new(pattern: &str, messages: u32, permit: Permit) -> Self {
        let metrics = Metrics::new(&mut Registry::default());
        let budget = Arc::new(Budget::new(256 << 20));
        let hub = PubSub::start(PubSubConfig::default(), Arc::clone(&budget), metrics);
        let state = ClientState::new(Features::default(), permit.clone());
        let origin = Arc::new(Origin { peer: PeerId::from_public_key([1; 32]), instance: 1 });
        let publisher = hub.publisher(origin, ClientState::new(Features::default(), permit));
        let spec = SubscriptionSpec {
            number: 1,
            pattern: Pattern::parse(pattern).expect("a valid pattern"),
            group: None,
            policy: Policy::DropOldest,
            buffer: 0,
            last: false,
            window: 8 << 20,
            no_local: false,
            every: sinew_core::Interval::ZERO,
            is_watcher: false,
        };
        let subscription = hub.subscribe(spec, &state, Instant::now(), || {}).expect("is admitted");
        let mut block = BytesMut::new();
        for _ in 0..messages {
            Entry { id: &[], headers: &[], payload: &[7; 128] }.encode(&mut block);
        }
        Self { budget, publisher, state, subscription, block: block.freeze(), messages }
    }

    /// One run from the reader's hands into the writer's.
    pub(crate) fn pass(&mut self, topic: &Topic, batch: &mut WriteBatch, now: Instant) {
        let entries = Bytes::copy_from_slice(&self.block);
        let run = Run {
            topic: topic.clone(),
            origin: Arc::clone(self.publisher.origin()),
            packed: None,
            messages: self.messages,
            first_seq: 1,
            any_headers: false,
            topics: None,
            arrays: sinew_pubsub::ArrayMessages::default(),
            any_id: false,
            received: now,
            expires: None,
            suspended_ms: 0,
            retained: false,
            is_stored: false,
            reaches_offline: false,
            stamp: 0.into(),
            hops: 0,
            priority: sinew_pubsub::Priority::Normal,
            lane: 0,
            ack: None,
            memory: self.budget.try_reserve(entries.len() + Run::OVERHEAD),
            entries,
        };
        let submission =
            Submission { run, wants: None, deadline: Duration::ZERO, retain: false, require_subscribers: false };
        self.publisher.submit(submission, now);
        while self.state.outgoing().collect(now, batch, 256 << 10) == Next::Write {
            black_box(&batch.chunks);
        }
        self.subscription.grant(self.block.len() as u64).expect("credit for what was sent");
    }
}
