//! Replicates the list: which version wins, which revocations survive, and what is sent to whom.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use sinew_wire::PeerId;

use crate::admit::Access;
use crate::crypto::Hash;
use crate::entry::Entry;
use crate::error::{Error, within};
use crate::head::{Head, Version};
use crate::realm::Realm;
use crate::signed::{LineProof, SignedList};
use crate::text::exactly;
use crate::{MAX_CARRIED, MAX_MESSAGE_BYTES, delta};

/// How often a node requests an update from a random member, whether or not anything was announced. This repairs the
/// effects of lost messages and partitions. It has its own timer, so a member that announces changes it does not have
/// cannot delay it.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// Replaces it while the list and the members stay the same. A member that has a newer list asks more often, and its
/// request shows what this node lacks.
const IDLE_SYNC_INTERVAL: Duration = Duration::from_secs(30);
/// For how long the shorter interval applies after news of a list, and after a change of the members.
const AFTER_NEWS: Duration = Duration::from_secs(30);
const AFTER_NEW_MEMBERS: Duration = Duration::from_secs(5);
/// Minimum time between requests prompted by announcements, so that a node does not fetch one list from many members.
const FETCH_INTERVAL: Duration = Duration::from_millis(200);
/// How many requests one announcement prompts if they stay unanswered.
const FETCH_ATTEMPTS: u8 = 5;
/// To how many members a node announces a change that it received from another member.
const FANOUT: usize = 8;
const DAMAGED: Error = Error::Damaged("access list message");

/// A node's copy of the list, and the protocol that keeps it current.
///
/// The list with the highest [`Version`] wins; the hash of `access.sig` breaks a tie. A node *carries* the revocations
/// that the winner lacks: it enforces them and passes them on with their proofs, until a list includes them or the
/// realm key is replaced.
///
/// # Driving it
///
/// - At startup, [`restore`](Self::restore) the stored proofs, [`offer`](Self::offer) the stored list, and send a
///   [`request`](Self::request) to a few members. Without a valid list, [`access`](Self::access) admits nobody.
/// - Call [`poll`](Self::poll) after each input, when the members change, and at [`next_poll`](Self::next_poll).
///   Its result may repeat an unanswered request. Skip that request if the member's reply is still arriving.
/// - When [`generation`](Self::generation) changes, admit all peers again. Then store [`Access::carried`] and
///   [`Access::signed`], and delete old proofs last, so that a crash loses no revocation.
///
/// # Messages
///
/// Messages are text. They may be lost, repeated or reordered.
///
/// | message | meaning |
/// |---|---|
/// | `announce SUMMARY` | the sender's state has changed |
/// | `request SUMMARY` | asks for what the sender lacks; always answered with one `update` |
/// | `update BASE␀HEAD␀LINES␀PROOF␀PROOF...` | a newer list, if any, and carried revocations; `␀` is a zero byte |
///
/// `SUMMARY` is the number of the realm key that signed the list, the list's version, the hash of the signed part of
/// `access.sig`, and a hash of the carried revocations. In an `update`, `HEAD` is the text of `access.sig`, and `LINES`
/// builds the new list from an older one, which the hash `BASE` identifies. Each line of `LINES` is either `+TEXT`,
/// which adds a line, or `=START END`, which copies a range of lines from the older list (from 0, end excluded). If the
/// update contains the whole list, `BASE` is empty. If it contains no list, `HEAD` and `LINES` are empty too.
#[derive(Debug, Clone)]
pub struct Spread {
    node: PeerId,
    realm: Realm,
    /// No list before this version is adopted.
    oldest: Version,
    access: Access,
    summary: Summary,
    generation: u64,
    /// The list before the current one. Members that still have it receive only the differences.
    previous: Option<Arc<SignedList>>,
    /// The number of members that get an announcement at the next poll.
    announce_to: usize,
    /// The last member that announced something this node lacks, that member's summary, and how many more requests this
    /// node may send to it.
    ahead: Option<(PeerId, Summary, u8)>,
    next_fetch: Duration,
    last_sync: Option<Duration>,
    /// Until then the node uses [`SYNC_INTERVAL`].
    eager_until: Duration,
    /// The generation and the members at the last poll.
    polled: (u64, Vec<PeerId>),
    /// Counts the pseudo-random choices of members.
    draws: u64,
}

impl Spread {
    /// A node without a list. `oldest` is the version in its invite or, if higher, the last version that it had.
    pub fn new(node: PeerId, realm: Realm, oldest: Version) -> Self {
        let access = Access::closed();
        Self {
            node,
            realm,
            oldest,
            summary: Summary::of(&access),
            access,
            generation: 0,
            previous: None,
            announce_to: 0,
            ahead: None,
            next_fetch: Duration::ZERO,
            last_sync: None,
            eager_until: Duration::ZERO,
            polled: (0, Vec::new()),
            draws: 0,
        }
    }

    /// The current state, for admission.
    pub fn access(&self) -> &Access {
        &self.access
    }

    /// Increases whenever [`access`](Self::access) changes.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Takes `access.sig` and `access.toml` from disk or from anybody: the signature is the authorization. A change is
    /// announced to all members.
    ///
    /// Returns whether this list is now the current one. If it lost, its revocations still count.
    pub fn offer(&mut self, head: &str, list: &str) -> Result<bool, Error> {
        let head = Head::verify(&self.realm, head)?;
        let rank = head.rank();
        if rank != self.summary.rank {
            self.absorb(Some(SignedList::verify(head, list)?), Vec::new(), usize::MAX)?;
        }
        Ok(rank == self.summary.rank)
    }

    /// Takes the stored proofs of carried revocations. Fails, taking none, if one is invalid.
    pub fn restore(&mut self, proofs: &[&str]) -> Result<(), Error> {
        self.absorb(None, self.verify_proofs(proofs.iter().copied())?, FANOUT)
    }

    /// A message that asks a member for everything this node lacks.
    pub fn request(&self) -> String {
        format!("request {}", self.summary)
    }

    /// Whether the sender of this `request` has a list, and knows nothing that this node lacks.
    pub fn is_as_new_as(&self, request: &str) -> bool {
        let theirs = request.strip_prefix("request ").and_then(Summary::parse);
        theirs.is_some_and(|theirs| theirs.rank.0 != Version::default() && !theirs.may_add_to(self.summary))
    }

    /// Handles a message and returns the reply, if any. An error changes nothing.
    ///
    /// A reply can contain the whole list, so pass only messages of admitted peers and replies to this node's requests.
    pub fn receive(&mut self, from: PeerId, message: &str) -> Result<Option<String>, Error> {
        within("bytes in an access list message", message.len(), MAX_MESSAGE_BYTES)?;
        match message.split_once(' ').ok_or(DAMAGED)? {
            ("update", body) => {
                self.read_update(body)?;
                self.ahead.take_if(|(member, theirs, _)| *member == from && theirs.rank <= self.summary.rank);
                Ok(None)
            }
            (kind @ ("announce" | "request"), body) => {
                let theirs = Summary::parse(body).ok_or(DAMAGED)?;
                if theirs.may_add_to(self.summary) {
                    self.ahead = Some((from, theirs, FETCH_ATTEMPTS));
                }
                Ok((kind == "request").then(|| self.write_update(theirs)))
            }
            _ => Err(DAMAGED),
        }
    }

    /// The messages to send now. `now` is monotonic time since any fixed start; `members` are the other nodes.
    pub fn poll(&mut self, members: &[PeerId], now: Duration) -> Vec<(PeerId, String)> {
        self.note_changes(members, now);

        let count = std::mem::take(&mut self.announce_to);
        let mut messages: Vec<_> =
            self.choose(members, count).map(|to| (to, format!("announce {}", self.summary))).collect();
        if now >= self.next_fetch
            && let Some((member, theirs, attempts)) = self.ahead.take()
            && theirs.may_add_to(self.summary)
        {
            self.ahead = (attempts > 1).then(|| (member, theirs, attempts - 1));
            self.next_fetch = now + FETCH_INTERVAL;
            messages.push((member, self.request()));
        }
        if now >= self.next_sync() {
            self.last_sync = Some(now);
            messages.extend(self.choose(members, 1).map(|to| (to, self.request())));
        }
        messages
    }

    /// When to call [`poll`](Self::poll) if no input arrives earlier.
    pub fn next_poll(&self) -> Duration {
        if self.ahead.is_some() { self.next_sync().min(self.next_fetch) } else { self.next_sync() }
    }

    fn next_sync(&self) -> Duration {
        let interval = |last| if last < self.eager_until { SYNC_INTERVAL } else { IDLE_SYNC_INTERVAL };
        self.last_sync.map_or(Duration::ZERO, |last| last + interval(last))
    }

    fn note_changes(&mut self, members: &[PeerId], now: Duration) {
        let (generation, known) = &mut self.polled;
        let has_changed = std::mem::replace(generation, self.generation) != self.generation;

        if has_changed || self.ahead.is_some() || self.access.signed().is_none() {
            self.eager_until = now + AFTER_NEWS;
        }
        if known != members {
            members.clone_into(known);
            self.eager_until = self.eager_until.max(now + AFTER_NEW_MEMBERS);
        }
    }

    /// Up to `count` consecutive members, from a pseudo-random position that differs between nodes.
    fn choose<'a>(&mut self, members: &'a [PeerId], count: usize) -> impl Iterator<Item = PeerId> + use<'a> {
        self.draws += 1;
        let Hash([a, b, ..]) = Hash::of(&[self.node.public_key(), &self.draws.to_be_bytes()]);
        let start = usize::from(u16::from_be_bytes([a, b])) % members.len().max(1);
        members.iter().cycle().skip(start).take(count.min(members.len())).copied()
    }

    fn write_update(&self, theirs: Summary) -> String {
        let mut message = match self.access.signed().filter(|_| self.summary.rank > theirs.rank) {
            Some(signed) => {
                let base = self.previous.as_deref().filter(|base| base.head().rank() == theirs.rank);
                let hash = base.map(|_| theirs.rank.1.to_string()).unwrap_or_default();
                format!(
                    "update {hash}\0{}\0{}",
                    signed.head(),
                    delta::encode(base.map(SignedList::list), signed.list())
                )
            }
            None => "update \0\0".to_owned(),
        };
        if self.summary.carried != theirs.carried {
            message.extend(self.access.carried().map(|proof| format!("\0{proof}")));
        }
        message
    }

    fn read_update(&mut self, body: &str) -> Result<(), Error> {
        let mut parts = body.split('\0');
        let [base, head, lines] = exactly(parts.by_ref().take(3)).ok_or(DAMAGED)?;
        let mut list = None;
        // Skip a delta whose base is no longer this node's list. The next request fetches the changes again.
        if !head.is_empty() && (base.is_empty() || Hash::parse(base) == Some(self.summary.rank.1)) {
            let head = Head::verify(&self.realm, head)?;
            let text = delta::decode(self.access.signed().map(SignedList::list), lines).ok_or(DAMAGED)?;
            list = Some(SignedList::verify(head, &text)?);
        }
        self.absorb(list, self.verify_proofs(parts)?, FANOUT)
    }

    fn verify_proofs<'a>(&self, proofs: impl Iterator<Item = &'a str> + Clone) -> Result<Vec<LineProof>, Error> {
        within("proofs", proofs.clone().count(), MAX_CARRIED)?;
        proofs.map(|proof| LineProof::verify(&self.realm, proof)).collect()
    }

    /// Keeps the winning list and every revocation that it lacks.
    fn absorb(
        &mut self,
        list: Option<SignedList>,
        mut proofs: Vec<LineProof>,
        announce_to: usize,
    ) -> Result<(), Error> {
        if list.is_none() && proofs.is_empty() {
            return Ok(());
        }
        let list = list.map(Arc::new);
        let wins = list
            .as_ref()
            .is_some_and(|new| new.head().rank() > self.summary.rank && new.head().version() >= self.oldest);
        let (winner, loser) =
            if wins { (list, self.access.signed.clone()) } else { (self.access.signed.clone(), list) };
        let signer = winner.as_ref().map_or(self.oldest, |winner| winner.head().version()).signer;
        let mut next = Access::closed();
        next.signed = winner;

        let missing = |entry: &Entry| match entry {
            Entry::Revoked(subject) if !next.has_revoked(subject) => Some(subject.clone()),
            _ => None,
        };
        if let Some(loser) = &loser {
            proofs.extend(
                loser.list().entries().filter_map(|(line, entry)| missing(entry).and_then(|_| loser.prove(line))),
            );
        }
        proofs.extend(self.access.carried().cloned());
        // A replaced realm key may have been stolen, so its revocations end with it.
        proofs.retain(|proof| proof.head().version().signer >= signer);
        // Sort the oldest first. If two proofs revoke the same key or name, the map then keeps the one signed by the
        // newer realm key.
        proofs.sort_by_key(|proof| proof.head().version());
        let mut carried = BTreeMap::new();
        carried.extend(proofs.into_iter().filter_map(|proof| Some((missing(proof.entry())?, proof))));
        within("revocations missing from the newest list (run sinew acl merge)", carried.len(), MAX_CARRIED)?;
        next.carried = Arc::new(carried);

        let summary = Summary::of(&next);
        if summary != self.summary {
            self.generation += 1;
            self.announce_to = self.announce_to.max(announce_to);
        }
        if wins {
            self.previous = loser;
        }
        (self.access, self.summary) = (next, summary);
        Ok(())
    }
}

/// Identifies a node's state. It is unsigned, so it only decides what to request and what to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Summary {
    /// All zeros without a list.
    rank: (Version, Hash),
    /// All zeros without carried revocations.
    carried: Hash,
}

impl Summary {
    fn of(access: &Access) -> Self {
        let subjects = access.carried.keys().map(ToString::to_string);
        Self {
            rank: access.signed().map(|signed| signed.head().rank()).unwrap_or_default(),
            carried: subjects.fold(Hash::default(), |hash, subject| Hash::of(&[&hash.0, subject.as_bytes()])),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let [signer, list, hash, carried] = exactly(text.split(' '))?;
        let version = Version { signer: signer.parse().ok()?, list: list.parse().ok()? };
        Some(Self { rank: (version, Hash::parse(hash)?), carried: Hash::parse(carried)? })
    }

    /// Whether a node in this state may have something that a node in the state `other` lacks.
    fn may_add_to(self, other: Self) -> bool {
        self.rank > other.rank || (self.carried != other.carried && self.carried != Hash::default())
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (version, hash) = self.rank;
        write!(f, "{} {} {hash} {}", version.signer, version.list, self.carried)
    }
}
