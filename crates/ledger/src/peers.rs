//! What an operator knows of the others: who answers, who is ahead, and whom to ask for missing batches.

use crate::Millis;
use crate::codec::Invalid;
use crate::journal::Output;
use crate::message::Message;
use crate::statement::Proof;

/// An operator is silent after this time without a message. Heartbeats come eight times as often.
const SILENT: Millis = 2_000;
/// Being behind for a moment is normal, so a page is asked for only after this time without a decision.
const PATIENCE: Millis = 100;
/// An operator that has not answered with a page is not asked again for this long.
const UNANSWERED: Millis = 1_000;
/// The least time between two pages to one operator.
const PAGE_INTERVAL: Millis = 5;
/// Messages for later heights that are kept of one operator.
const EARLY_MESSAGES: usize = 100;
const EARLY_BYTES: usize = 4 << 20;

#[derive(Debug, Default)]
pub struct Peer {
    /// The height that it claims to work on.
    pub height: u64,
    /// The entries that it claims to have.
    pub entries: u64,
    /// Its messages that no honest operator would send, and what was wrong with the last one.
    pub invalid: u64,
    pub last_invalid: Option<Invalid>,
    /// Its messages that were too far ahead, or too many.
    pub dropped: u64,
    pub proof: Option<Proof>,
    pub(crate) heard: Millis,
    early: Vec<(u64, Message)>,
    next_ask: Millis,
    next_page: Millis,
    /// The height of the page that it has asked for.
    pub(crate) wants: Option<u64>,
}

impl Peer {
    /// For how long it has sent nothing, if that is too long.
    pub fn silent_for(&self, now: Millis) -> Option<Millis> {
        Some(now.saturating_sub(self.heard)).filter(|time| *time >= SILENT)
    }

    pub(crate) fn keep_for(&mut self, height: u64, message: Message) {
        let bytes = message.size() + self.early.iter().map(|(_, kept)| kept.size()).sum::<usize>();
        if self.early.len() < EARLY_MESSAGES && bytes <= EARLY_BYTES {
            self.early.push((height, message));
        } else {
            self.dropped += 1;
        }
    }

    pub(crate) fn take_for(&mut self, height: u64) -> Vec<Message> {
        self.early.extract_if(.., |(at, _)| *at <= height).filter(|(at, _)| *at == height).map(|kept| kept.1).collect()
    }

    pub(crate) const fn blame(&mut self, problem: Invalid) {
        self.invalid += 1;
        self.last_invalid = Some(problem);
    }
}

/// All operators by number. The own place is never ahead.
#[derive(Debug)]
pub(crate) struct Peers {
    pub(crate) all: Vec<Peer>,
    /// When to ask for a page, while somebody is ahead.
    next_fetch: Option<Millis>,
    last_asked: usize,
}

impl Peers {
    pub(crate) fn new(count: usize, now: Millis) -> Self {
        Self {
            all: (0..count).map(|_| Peer { heard: now, ..Peer::default() }).collect(),
            next_fetch: None,
            last_asked: 0,
        }
    }

    pub(crate) fn caught(&self) -> u16 {
        self.all.iter().enumerate().map(|(number, peer)| u16::from(peer.proof.is_some()) << number).sum()
    }

    pub(crate) const fn on_decision(&mut self) {
        self.next_fetch = None;
    }

    pub(crate) fn on_page(&mut self, from: usize, helped: bool, now: Millis) {
        if helped {
            self.all[from].next_ask = now;
            self.next_fetch = Some(now);
        }
    }

    /// Asks for a page and grants pages. Those who are ahead are asked in turn, so a liar cannot slow the others down.
    pub(crate) fn exchange_pages(&mut self, height: u64, now: Millis, out: &mut Output) {
        for (peer, number) in self.all.iter_mut().zip(0..) {
            if let Some(from) = peer.wants.take_if(|_| now >= peer.next_page).filter(|from| *from < height) {
                peer.next_page = now + PAGE_INTERVAL;
                out.pages.push((number, from));
            }
        }
        if self.all.iter().all(|peer| peer.height <= height) {
            self.next_fetch = None;
        } else if *self.next_fetch.get_or_insert(now + PATIENCE) <= now {
            self.next_fetch = Some(now + PATIENCE);
            let mut turns = (1..=self.all.len()).map(|step| (self.last_asked + step) % self.all.len());
            if let Some(next) = turns.find(|next| self.all[*next].height > height && self.all[*next].next_ask <= now) {
                (self.last_asked, self.all[next].next_ask) = (next, now + UNANSWERED);
                out.messages.push((Some(next as u8), Message::Fetch(height)));
            }
        }
    }

    pub(crate) fn next_poll(&self) -> Option<Millis> {
        self.all.iter().filter_map(|peer| peer.wants.map(|_| peer.next_page)).chain(self.next_fetch).min()
    }
}
