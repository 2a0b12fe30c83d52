//! What all kinds of client have in common.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::{Mutex, MutexGuard};
use sinew_wire::entry::Entry;
use sinew_wire::stream::Append;
use tokio::time::{sleep, timeout};

use crate::serve::AppendError;
use crate::simulation::dice::Dice;
use crate::simulation::history::{History, Outcome, Seat};
use crate::simulation::node::Node;
use crate::simulation::setup::Setup;

/// Longer than any step of a clock.
pub(super) const DEDUP: Duration = Duration::from_secs(3_600);

/// What outlives the nodes.
pub(in crate::simulation) struct Shared {
    pub(in crate::simulation) history: Mutex<History>,
    pub(super) setup: Setup,
    /// The node that the SDK's client is connected to holds this lock.
    pub(super) outbox: tokio::sync::Mutex<Outbox>,
    dice: Dice,
}

/// The numbered writes that have no answer yet.
#[derive(Default)]
pub(super) struct Outbox {
    pub(super) open: BTreeMap<u64, Message>,
    pub(super) last: u64,
}

impl Shared {
    pub(in crate::simulation) fn new(dice: Dice, setup: Setup) -> Self {
        Self { history: Mutex::default(), setup, outbox: tokio::sync::Mutex::default(), dice }
    }
}

pub(super) struct Message {
    pub(super) number: usize,
    pub(super) append: Append,
    id: String,
    payload: Vec<u8>,
}

impl Message {
    fn entry(&self) -> Entry<'_> {
        Entry { id: self.id.as_bytes(), headers: &[], payload: &self.payload }
    }

    pub(super) fn encoded(&self) -> Bytes {
        let mut entries = BytesMut::new();
        self.entry().encode(&mut entries);
        entries.freeze()
    }
}

pub(in crate::simulation) struct Client {
    pub(super) node: Arc<Node>,
    pub(super) shared: Arc<Shared>,
    pub(super) dice: Dice,
    seat: Seat,
}

impl Client {
    pub(in crate::simulation) fn new(kind: &'static str, node: Arc<Node>, shared: Arc<Shared>) -> Self {
        Self { seat: (kind, node.machine), dice: shared.dice.clone(), node, shared }
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.shared.history.lock()
    }

    pub(super) fn succeed(&self) {
        self.history().served.insert(self.seat);
    }

    pub(super) fn is_served(&self) -> bool {
        self.history().served.contains(&self.seat)
    }

    pub(super) fn fail(&self, cause: impl Debug) {
        self.history().fail(self.seat, cause);
    }

    /// Returns false if the node drains.
    pub(super) async fn pause(&self) -> bool {
        let pause = async {
            let longest = if self.is_served() { self.shared.setup.pause_ms } else { 1_000 };
            let _elapsed = timeout(self.dice.millis(0..longest), self.node.stirred.notified()).await;
            sleep(self.dice.millis(1..60)).await;
        };
        self.node.closing.run_until_cancelled(pause).await.is_some()
    }

    /// The number, followed by a filling that depends on it.
    pub(super) fn payload(&self, number: u64) -> Vec<u8> {
        let words = 1 + number.wrapping_mul(7_919) % self.shared.setup.payload_bytes / 8;
        number.to_le_bytes().repeat(words as usize)
    }

    pub(super) fn number_in(&self, payload: &[u8]) -> u64 {
        let number = u64::from_le_bytes(*payload.first_chunk().expect("a payload was cut"));
        assert!(payload == self.payload(number), "a payload has changed");
        number
    }

    /// A new message for one of the streams.
    pub(super) fn message(&self, publisher: u64) -> Message {
        let stream = self.dice.number(0..self.history().streams.len() as u64);
        self.message_on(format!("s{stream}.{}", self.seat.0), publisher)
    }

    pub(super) fn message_on(&self, topic: String, publisher: u64) -> Message {
        let number = self.history().send(self.seat, publisher);
        let any_id = self.shared.setup.with_ids;
        Message {
            number,
            append: Append { topic, messages: 1, any_id, ..Append::default() },
            id: if any_id { number.to_string() } else { String::new() },
            payload: self.payload(number as u64),
        }
    }

    pub(super) fn acknowledged(&self, number: usize, seq: Option<u64>) {
        self.history().conclude(number, Outcome::Acknowledged(seq));
        self.succeed();
    }

    pub(super) fn refused(&self, number: usize, cause: impl Debug) {
        self.history().conclude(number, Outcome::Refused);
        self.fail(cause);
    }

    /// Stores a message with a single request.
    pub(super) async fn append(&self, message: Message) {
        match self.node.store().append(&message.append, message.entry(), None).await {
            Ok(stored) => self.acknowledged(message.number, Some(stored.first_seq)),
            Err(AppendError::Refused(cause)) => self.refused(message.number, cause),
            Err(unknown) => self.fail(unknown),
        }
    }
}
