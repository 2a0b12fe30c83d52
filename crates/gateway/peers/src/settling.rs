//! Keeps what a client sends from overtaking the news of its own subscriptions, whatever its protocol.
//!
//! A client may ask by subscribing to a topic and then publishing or calling. A responder on another node answers sooner
//! than its node learns of the subscription. So what follows a subscription is held:
//!
//! 1. until all members know the subscription, but only for [`FOR_ALL`] after it was made, because a member may be failing;
//! 2. then until the members that get the message know it, but only for [`FOR_RECIPIENTS`];
//! 3. then it is sent all the same, and the subscription is told of a gap.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use futures::FutureExt;
use hashbrown::{HashMap, HashSet};
use sinew_connection::{clock, sleep_until};
use sinew_wire::PeerId;
use tokio_util::task::AbortOnDropHandle;

use crate::mesh::Mesh;

/// Counts from the subscription.
const FOR_ALL: Duration = Duration::from_millis(250);

/// Counts from the message.
const FOR_RECIPIENTS: Duration = Duration::from_secs(2);

/// Beyond this many rounds, the last one starts anew for a further subscription.
const MAX_ROUNDS: usize = 64;

/// The new subscriptions of one client, and the items that wait for them. The owner bounds the items, by not reading
/// from the client while it [holds](Self::len) too many.
#[derive(Debug)]
pub struct Settling<T> {
    /// The subscriptions that some member may not know, each with the number of the first round that asks for it.
    unsettled: HashMap<u32, u64>,
    /// The time of the newest subscription that no round asks for.
    subscribed: Option<Instant>,
    rounds: VecDeque<Round<T>>,
    rounds_begun: u64,
}

/// Asks the members to confirm all subscriptions that were made before it.
#[derive(Debug)]
struct Round<T> {
    number: u64,
    mesh: Mesh,
    /// Whether all members have confirmed. `None` after it has said no.
    all: Option<AbortOnDropHandle<bool>>,
    all_until: Instant,
    /// The members that have confirmed, or that have already caused a gap notice.
    done: HashSet<PeerId>,
    /// Whether the recipients of the first item have confirmed.
    recipients: Option<(Vec<PeerId>, AbortOnDropHandle<bool>)>,
    /// Each with the end of its wait.
    held: VecDeque<(T, Instant)>,
}

/// What [`Settling::next`] has waited for.
#[derive(Debug)]
pub struct Released<T> {
    /// In their order.
    pub items: Vec<T>,
    /// The subscriptions that may miss what the items cause, and need a gap notice.
    pub gaps: Vec<u32>,
}

impl<T> Default for Settling<T> {
    fn default() -> Self {
        Self { unsettled: HashMap::new(), subscribed: None, rounds: VecDeque::new(), rounds_begun: 0 }
    }
}

impl<T> Settling<T> {
    /// Notes a subscription that was made at `made`.
    pub fn note_subscription(&mut self, number: u32, made: Instant) {
        self.unsettled.insert(number, self.rounds_begun + 1);
        self.subscribed = self.subscribed.max(Some(made));
    }

    /// Notes that later items need not wait for a subscription.
    pub fn note_end(&mut self, number: u32) {
        if self.unsettled.remove(&number).is_some() && self.unsettled.is_empty() {
            self.subscribed = None;
            self.rounds.retain(|round| !round.held.is_empty());
        }
    }

    /// Whether nothing is held, and [`Self::must_wait`] would say no.
    #[inline]
    pub fn is_settled(&self) -> bool {
        self.subscribed.is_none() && self.rounds.is_empty()
    }

    /// Whether a message, call or write must be [held](Self::hold). `mesh` is called only after a new subscription.
    #[inline]
    pub fn must_wait(&mut self, mesh: impl FnOnce() -> Option<Mesh>) -> bool {
        if let Some(subscribed) = self.subscribed.take() {
            self.begin_round(mesh(), subscribed);
        }
        !self.rounds.is_empty()
    }

    #[cold]
    fn begin_round(&mut self, mesh: Option<Mesh>, subscribed: Instant) {
        let Some(mesh) = mesh.filter(|mesh| mesh.peer_count() > 0) else { return self.unsettled.clear() };

        // The new round asks for all that the earlier ones do.
        self.rounds.retain(|round| !round.held.is_empty());
        let replaced = if self.rounds.len() < MAX_ROUNDS { None } else { self.rounds.pop_back() };
        self.rounds_begun += 1;
        self.rounds.push_back(Round {
            number: self.rounds_begun,
            all: Some(ask_all(&mesh)),
            mesh,
            all_until: subscribed + FOR_ALL,
            done: HashSet::new(),
            recipients: None,
            held: replaced.map(|round| round.held).unwrap_or_default(),
        });
    }

    /// Holds an item behind the others. An item with a `deadline` keeps half of that time for its own way.
    ///
    /// # Panics
    /// Unless [`Self::must_wait`] or [`Self::is_holding`] has just returned `true`.
    pub fn hold(&mut self, item: T, deadline: Option<Duration>, now: Instant) {
        let round = self.rounds.back_mut().expect("the caller has found a round");
        let limit = deadline.map_or(FOR_RECIPIENTS, |deadline| FOR_RECIPIENTS.min(deadline / 2));

        round.all.get_or_insert_with(|| ask_all(&round.mesh));
        round.held.push_back((item, now + limit));
        round.mesh.counters().held_for_subscriptions.inc();
    }

    /// Whether any item waits. If so, call [`Self::next`].
    #[inline]
    pub fn is_holding(&self) -> bool {
        self.rounds.iter().any(|round| !round.held.is_empty())
    }

    /// The number of items that wait.
    #[expect(clippy::len_without_is_empty, reason = "that is the opposite of is_holding")]
    pub fn len(&self) -> usize {
        self.rounds.iter().map(|round| round.held.len()).sum()
    }

    /// The items that wait, oldest first.
    pub fn held(&self) -> impl Iterator<Item = &T> {
        self.rounds.iter().flat_map(|round| &round.held).map(|(item, _)| item)
    }

    /// Waits until the oldest items may go. `recipients` names the other nodes that get an item. Cancel safe.
    pub async fn next(&mut self, recipients: impl Fn(&T) -> Vec<PeerId>) -> Released<T> {
        let mut released = Released { items: Vec::new(), gaps: Vec::new() };
        let Some(round) = self.rounds.front_mut() else { return released };
        let number = round.number;

        if round.is_known_to_all().await {
            released.items.extend(round.held.drain(..).map(|(item, _)| item));
            self.unsettled.retain(|_, first_round| *first_round > number);
            self.rounds.pop_front();
            return released;
        }

        round.release(&recipients, &mut released.items);
        if released.items.is_empty() {
            if !round.is_known_to_recipients().await {
                round.mesh.counters().holds_timed_out.inc();
                let asked_for = self.unsettled.iter().filter(|(_, first_round)| **first_round <= number);
                released.gaps.extend(asked_for.map(|(subscription, _)| *subscription));
            }
            round.release(&recipients, &mut released.items);
        }

        // The last round stays for the next message, which may go to another member.
        if round.held.is_empty() && (self.rounds.len() > 1 || self.unsettled.is_empty()) {
            self.rounds.pop_front();
        }
        released
    }

    /// Ends the wait of all items that are held. Later items wait as before.
    pub fn take_all(&mut self) -> Vec<T> {
        let items = self.rounds.iter_mut().flat_map(|round| round.held.drain(..)).map(|(item, _)| item).collect();
        self.rounds.drain(..self.rounds.len().saturating_sub(1));
        self.rounds.iter_mut().for_each(|round| round.recipients = None);
        items
    }
}

impl<T> Round<T> {
    async fn is_known_to_all(&mut self) -> bool {
        let Some(all) = &mut self.all else { return false };
        let until = self.held.front().map_or(self.all_until, |(_, limit)| self.all_until.min(*limit));

        let answer = match until > clock::now() {
            true => tokio::select! {
                biased;
                answer = all => Some(answer),
                () = sleep_until(Some(until)) => None,
            },
            false => all.now_or_never(),
        };
        let Some(answer) = answer else { return false };
        self.all = None;
        answer.unwrap_or(false)
    }

    async fn is_known_to_recipients(&mut self) -> bool {
        let Some((members, asking)) = &mut self.recipients else { return true };
        let is_known = asking.await.unwrap_or(false);

        self.done.extend(members.drain(..));
        self.recipients = None;
        is_known
    }

    /// Takes the leading items whose recipients are done, and asks those of the next one.
    fn release(&mut self, recipients: &impl Fn(&T) -> Vec<PeerId>, items: &mut Vec<T>) {
        while self.recipients.is_none()
            && let Some((item, limit)) = self.held.front()
        {
            let mut members = recipients(item);
            members.retain(|member| !self.done.contains(member));
            if members.is_empty() {
                items.extend(self.held.pop_front().map(|(item, _)| item));
                continue;
            }

            let (mesh, asked, limit) = (self.mesh.clone(), members.clone(), *limit);
            let asking = tokio::spawn(async move { mesh.settle_among(asked, limit).await });
            self.recipients = Some((members, AbortOnDropHandle::new(asking)));
        }
    }
}

fn ask_all(mesh: &Mesh) -> AbortOnDropHandle<bool> {
    let mesh = mesh.clone();
    AbortOnDropHandle::new(tokio::spawn(async move { mesh.settle_in_turn(FOR_RECIPIENTS).await }))
}
