//! The entries that wait for a batch. Each operator has its own share, so none can crowd out another.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::Millis;
use crate::batch::{
    BATCH_BYTES, BATCH_ENTRIES, BUNDLE_BYTES, BUNDLE_ENTRIES, BUNDLE_OVERHEAD, Batch, Bundle, Entry, Tip,
};
use crate::journal::{Output, Record};
use crate::message::Message;
use crate::roster::Signer;

const WAITING_ENTRIES: usize = 10_000;
const WAITING_BYTES: usize = 16 << 20;
/// An operator's undecided bundles. Others keep twice as many, because they may be a few batches behind.
const WINDOW: u64 = 64;
/// While a bundle is undecided, entries gather for this long. Each bundle costs a sync and a signature.
const GATHER: Millis = 10;
/// The oldest bundles are sent again after this time without progress.
const RESEND: Millis = 1_000;
const RESENT_BUNDLES: usize = 8;

/// Too many of this operator's entries are undecided.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("overloaded: {WAITING_ENTRIES} entries or {} MiB already wait at this operator", WAITING_BYTES >> 20)]
pub struct Overloaded;

#[derive(Debug)]
pub(crate) struct Pool {
    signer: Signer,
    /// By operator and number.
    bundles: Vec<BTreeMap<u64, Arc<Bundle>>>,
    /// Own entries that are in no bundle yet.
    loose: VecDeque<Entry>,
    /// The number and the bytes of all own entries.
    waiting: (usize, usize),
    /// Until then it signs only the bundle that follows its tip. A later one could be decided behind bundles that this
    /// operator has forgotten with its directory, and repeat their ids.
    pub(crate) has_caught_up: bool,
    next_seal: Millis,
    next_resend: Millis,
}

impl Pool {
    pub(crate) fn new(signer: Signer, tip: &Tip, journal: &[Record]) -> Self {
        let (me, bundles) = (usize::from(signer.number()), vec![BTreeMap::new(); tip.next_bundle.len()]);
        let mut pool = Self {
            signer,
            bundles,
            loose: VecDeque::new(),
            waiting: (0, 0),
            has_caught_up: false,
            next_seal: 0,
            next_resend: 0,
        };
        for record in journal {
            if let Record::Bundle(bundle) = record
                && bundle.number >= tip.next_bundle[me]
            {
                pool.bundles[me].insert(bundle.number, Arc::clone(bundle));
            }
        }
        pool.count_waiting();
        pool
    }

    fn count_waiting(&mut self) {
        self.waiting = self.own_entries().fold((0, 0), |(count, bytes), entry| (count + 1, bytes + entry.size()));
    }

    pub(crate) fn own_bundles(&self) -> impl DoubleEndedIterator<Item = &Arc<Bundle>> {
        self.bundles[usize::from(self.signer.number())].values()
    }

    pub(crate) fn own_entries(&self) -> impl Iterator<Item = &Entry> {
        self.own_bundles().flat_map(|bundle| &bundle.entries).chain(&self.loose)
    }

    pub(crate) const fn waiting(&self) -> usize {
        self.waiting.0
    }

    pub(crate) fn submit(&mut self, entry: Entry) -> Result<(), Overloaded> {
        let waiting = (self.waiting.0 + 1, self.waiting.1 + entry.size());
        if waiting.0 > WAITING_ENTRIES || waiting.1 > WAITING_BYTES {
            return Err(Overloaded);
        }
        self.waiting = waiting;
        self.loose.push_back(entry);
        Ok(())
    }

    /// When [`Pool::seal`] has something to do.
    pub(crate) fn next_seal(&self) -> Option<Millis> {
        let undecided = self.own_bundles().count() as u64;
        let at_once = undecided == 0 || self.loose.len() >= BUNDLE_ENTRIES;
        let window = if self.has_caught_up { WINDOW } else { 1 };
        (!self.loose.is_empty() && undecided < window).then_some(if at_once { 0 } else { self.next_seal })
    }

    /// Signs loose entries, and sends them to all operators, so that the next honest proposer has them.
    pub(crate) fn seal(&mut self, tip: &Tip, now: Millis, out: &mut Output) {
        let me = usize::from(self.signer.number());
        while self.next_seal().is_some_and(|at| at <= now) {
            let mut size = BUNDLE_OVERHEAD;
            let fits = |entry: &&Entry| {
                size += entry.size();
                size <= BUNDLE_BYTES
            };
            let count = self.loose.iter().take(BUNDLE_ENTRIES).take_while(fits).count();
            let last = self.own_bundles().next_back().map(|last| last.number);
            let number = last.map_or(tip.next_bundle[me], |last| last + 1);
            let bundle = Bundle::new(&self.signer, number, self.loose.drain(..count).collect());
            out.records.push(Record::Bundle(Arc::clone(&bundle)));
            out.messages.push((None, Message::Bundle(Arc::clone(&bundle))));
            self.bundles[me].insert(number, bundle);
            self.next_seal = if self.loose.is_empty() { now + GATHER } else { now };
            if last.is_none() {
                self.next_resend = now + RESEND;
            }
        }
    }

    pub(crate) fn resend(&mut self, now: Millis, out: &mut Output) {
        if now >= self.next_resend {
            self.next_resend = now + RESEND;
            let oldest = self.own_bundles().take(RESENT_BUNDLES);
            out.messages.extend(oldest.map(|bundle| (None, Message::Bundle(Arc::clone(bundle)))));
        }
    }

    /// The bundle in the same place as this one.
    pub(crate) fn at(&self, bundle: &Bundle) -> Option<&Arc<Bundle>> {
        self.bundles.get(usize::from(bundle.origin))?.get(&bundle.number)
    }

    pub(crate) fn has_room(bundle: &Bundle, tip: &Tip) -> bool {
        bundle.number < tip.next_bundle[usize::from(bundle.origin)] + 2 * WINDOW
    }

    pub(crate) fn insert(&mut self, bundle: Arc<Bundle>) {
        self.bundles[usize::from(bundle.origin)].insert(bundle.number, bundle);
    }

    pub(crate) fn has_work(&self, tip: &Tip) -> bool {
        self.bundles.iter().zip(&tip.next_bundle).any(|(bundles, next)| bundles.contains_key(next))
    }

    /// Takes a bundle of each operator in turn, until the batch is full.
    pub(crate) fn batch(&self, tip: &Tip) -> Arc<Batch> {
        let (mut taken, mut entries, mut bytes) = (Vec::new(), 0, 0);
        let mut turns: VecDeque<_> = tip.next_bundle.iter().copied().enumerate().collect();
        // Start further on at each turn, or operators with full bundles could always leave out the last ones.
        turns.rotate_left((usize::from(self.signer.number()) + (tip.height / 2) as usize / turns.len()) % turns.len());
        while let Some((origin, number)) = turns.pop_front() {
            if let Some(bundle) = self.bundles[origin].get(&number)
                && entries + bundle.entries.len() <= BATCH_ENTRIES
                && bytes + bundle.size() <= BATCH_BYTES
            {
                (entries, bytes) = (entries + bundle.entries.len(), bytes + bundle.size());
                taken.push(Arc::clone(bundle));
                turns.push_back((origin, number + 1));
            }
        }
        Batch::new(tip, taken)
    }

    pub(crate) fn remove(&mut self, decided: &Batch, now: Millis) {
        for bundle in &decided.bundles {
            let held = self.bundles[usize::from(bundle.origin)].remove(&bundle.number);
            if bundle.origin != self.signer.number() {
                continue;
            }

            self.next_resend = now + RESEND;
            match held {
                Some(own) if own.is_copy_of(bundle) => {
                    self.waiting =
                        (self.waiting.0 - own.entries.len(), self.waiting.1 - (own.size() - BUNDLE_OVERHEAD));
                }
                displaced => self.recall(bundle, displaced.as_deref()),
            }
        }
    }

    /// Learns of a bundle that this operator signed before it lost its directory.
    fn recall(&mut self, forgotten: &Bundle, displaced: Option<&Bundle>) {
        for entry in displaced.iter().flat_map(|bundle| &bundle.entries).rev() {
            self.loose.push_front(entry.clone());
        }

        let stored: BTreeSet<_> = forgotten.entries.iter().map(|entry| &entry.id).collect();
        self.loose.retain(|entry| !stored.contains(&entry.id));
        self.count_waiting();
    }
}
