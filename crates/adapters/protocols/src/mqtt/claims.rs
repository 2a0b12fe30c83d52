//! Asks the other nodes about a client identifier.
//!
//! A node publishes a token, a kind and the key on `$mqtt.claim`. Every other node that serves MQTT returns the token
//! and its answer on `$mqtt.released.NODE`. A claim that asks for the session is a takeover with a header, so that a node
//! which cannot send sessions ends its own.
//!
//! Before its answer, a node sends what it has [`Seen`] of the identifier.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use sinew_mqtt::saved::Seen;
use sinew_pubsub::{Announcer, Heard, PubSub};
use sinew_topic::{Pattern, Topic};
use sinew_wire::{Headers, PeerId, encode_header};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::key::Key;
use super::members::Members;
use super::records::Records;
use super::registry::Released;

const CLAIM: &str = "$mqtt.claim";
/// Claims, and answers, that may wait for this node. Beyond that the oldest are dropped, and their claims time out.
const MAX_QUEUED: usize = 16_384;
/// How often an open claim checks whether a node has left.
const RECOUNT: Duration = Duration::from_millis(50);

// The kinds of claims.
const TAKEOVER: u8 = 0;
const QUERY: u8 = 1;
/// The header of a takeover that asks for the session.
const SESSION: &str = "session";

// What follows the token in an answer. Nothing follows if the node has no such session.
const CONNECTED: u8 = 1;
const COMING: u8 = 2;
const BACKUP: u8 = 3;

/// Starts a [`Seen`] on either topic. No query or answer begins with these bytes.
const SEEN: [u8; 9] = [0, 0, 0, 0, 0, 0, 0, 0, 4];

type Token = [u8; 8];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    /// Is the client connected?
    Query,
    /// End the session.
    End,
    /// Send the session.
    Move,
    /// Send the session, or its backup.
    Recover,
}

#[derive(Debug)]
pub(super) enum Answer {
    Absent,
    /// Absent, once the session has ended.
    After(Released),
    Connected,
    Coming,
    /// This node has only a backup of the session of that node.
    Backup(PeerId),
}

/// The sessions of this node, as the claims see them.
pub(super) trait Respondent {
    fn answer(&self, from: PeerId, claim: Claim, key: &Key) -> Answer;

    fn seen(&self, key: &Key) -> Seen;

    /// Another node has told something of this key unasked.
    fn told(&self, key: &Key, seen: Seen);

    /// Another node has sent what it knows of this key with an answer.
    fn answered(&self, key: &Key, seen: Seen);
}

/// What the other nodes have answered.
#[derive(Debug, Clone, Default)]
pub(super) struct Answers {
    /// Whether all have answered, or one has an answer that decides.
    pub(super) is_complete: bool,
    pub(super) from: Vec<PeerId>,
    pub(super) is_connected: bool,
    pub(super) is_coming: bool,
    /// The nodes whose session another node has a backup of.
    pub(super) backups_of: Vec<PeerId>,
}

#[derive(Debug)]
pub(super) struct Claims {
    node: PeerId,
    pubsub: PubSub,
    members: Arc<Members>,
    records: Arc<Records>,
    topic: Topic,
    announcer: Mutex<Announcer>,
    /// The open claims, at most one per session.
    open: Mutex<HashMap<Token, watch::Sender<Answers>>>,
}

/// Removes an open claim when it is dropped.
struct Open<'a>(&'a Claims, Token);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.open.lock().remove(&self.1);
    }
}

impl Claims {
    pub(super) fn new(node: PeerId, pubsub: &PubSub, members: &Arc<Members>, records: &Arc<Records>) -> Self {
        let (topic, announcer) = (Topic::parse(CLAIM).expect("a valid topic"), Mutex::new(pubsub.announcer(node)));
        Self {
            node,
            pubsub: pubsub.clone(),
            members: Arc::clone(members),
            records: Arc::clone(records),
            topic,
            announcer,
            open: Mutex::default(),
        }
    }

    /// Collects the answers of the other nodes for at most `limit`. Cancel safe.
    pub(super) async fn ask(&self, claim: Claim, key: &Key, limit: Duration) -> Answers {
        let (sender, mut answers) = watch::channel(Answers::default());
        let asking = async {
            self.knows_all_members().await;
            let mut nodes = self.pubsub.interested_nodes(&self.topic);
            if nodes.is_empty() {
                return;
            }
            let open = Open(self, rand::random());
            self.open.lock().insert(open.1, sender);
            self.publish_claim(open.1, claim, key);
            // A node that leaves meanwhile never answers.
            loop {
                let decides = |so_far: &Answers| {
                    let have_all =
                        so_far.from.len() >= nodes.len() && nodes.iter().all(|node| so_far.from.contains(node));
                    have_all || so_far.is_connected || so_far.is_coming
                };
                if timeout(RECOUNT, answers.wait_for(decides)).await.is_ok() {
                    return;
                }
                let still_there = self.pubsub.interested_nodes(&self.topic);
                nodes.retain(|node| still_there.contains(node));
            }
        };
        let is_complete = timeout(limit, asking).await.is_ok();
        if !is_complete {
            self.members.note_silence();
        }
        Answers { is_complete, ..answers.borrow().clone() }
    }

    /// Waits until this node has all that the other nodes had forwarded to it before the call: their answers take the
    /// same way. Returns whether all have answered within `limit`. Cancel safe.
    pub(super) async fn flush(&self, limit: Duration) -> bool {
        self.ask(Claim::Query, &Key::new(None, ""), limit).await.is_complete
    }

    /// Waits until the subscriptions of all members are known. They arrive after a new member's record.
    pub(super) async fn knows_all_members(&self) {
        while self.pubsub.interested_nodes(&self.topic).len() < self.members.count() {
            sleep(RECOUNT / 5).await;
        }
    }

    /// Makes all nodes remember something, so that one that is away learns of it even if this one is gone by then.
    pub(super) fn tell(&self, key: &Key, seen: Seen) {
        self.records.note(key, seen);
        self.tell_others(key, seen);
    }

    /// Includes the nodes that drain. They are no members any more, but their sessions still queue messages.
    pub(super) fn tell_others(&self, key: &Key, seen: Seen) {
        if !self.pubsub.interested_nodes(&self.topic).is_empty() {
            self.publish_seen(&self.topic, key, seen);
        }
    }

    fn publish_seen(&self, topic: &Topic, key: &Key, seen: Seen) {
        let mut payload = BytesMut::from(&SEEN[..]);
        seen.put(&key.0, &mut payload);
        self.publish(topic, &[], &payload);
    }

    fn publish_claim(&self, token: Token, claim: Claim, key: &Key) {
        let (kind, session) = match claim {
            Claim::Query => (QUERY, None),
            Claim::End => (TAKEOVER, None),
            Claim::Move => (TAKEOVER, Some("move")),
            Claim::Recover => (TAKEOVER, Some("recover")),
        };
        let mut headers = BytesMut::new();
        if let Some(value) = session {
            encode_header(SESSION, value.as_bytes(), &mut headers).expect("a short header");
        }
        self.publish(&self.topic, &headers, &[&token[..], &[kind], &key.0].concat());
    }

    /// Subscribes to claims and answers. The future answers claims for `sessions`, and never returns.
    pub(super) fn listen<R: Respondent>(self: Arc<Self>, sessions: R) -> impl Future<Output = ()> + use<R> {
        let tap = |name| self.pubsub.tap(Pattern::parse(name).expect("a valid topic"), MAX_QUEUED, Instant::now());
        let (mut answers, mut claims) = (tap(released_topic(self.node).as_str()), tap(CLAIM));
        async move {
            // At most one for each session of this node.
            let mut ending = FuturesUnordered::new();
            loop {
                tokio::select! {
                    () = answers.ready() => {}
                    () = claims.ready() => {}
                    Some((to, token)) = ending.next() => self.answer(to, token, &[]),
                }
                let now = Instant::now();
                claims.take(now, |heard| {
                    let from = heard.from;
                    if from == self.node {
                        return;
                    }
                    if let Some((key, seen)) = read_seen(&heard.payload) {
                        return sessions.told(&key, seen);
                    }

                    let Some((token, claim, key)) = read_claim(heard) else { return };
                    let seen = sessions.seen(&key);
                    if seen != Seen::default() {
                        self.publish_seen(&released_topic(from), &key, seen);
                    }

                    match sessions.answer(from, claim, &key) {
                        Answer::Absent => self.answer(from, token, &[]),
                        Answer::After(released) => ending.push(released.map(move |_| (from, token))),
                        Answer::Connected => self.answer(from, token, &[CONNECTED]),
                        Answer::Coming => self.answer(from, token, &[COMING]),
                        Answer::Backup(of) => self.answer(from, token, &[&[BACKUP], &of.public_key()[..]].concat()),
                    }
                });
                answers.take(now, |answer| match read_seen(&answer.payload) {
                    Some((key, seen)) => sessions.answered(&key, seen),
                    None => self.count_answer(answer.from, &answer.payload),
                });
                tokio::task::yield_now().await;
            }
        }
    }

    fn answer(&self, to: PeerId, token: Token, answer: &[u8]) {
        self.publish(&released_topic(to), &[], &[&token, answer].concat());
    }

    fn count_answer(&self, from: PeerId, answer: &[u8]) {
        let Some((token, answer)) = answer.split_first_chunk::<8>() else { return };
        let open = self.open.lock();
        let Some(answers) = open.get(token).filter(|answers| !answers.borrow().from.contains(&from)) else { return };
        answers.send_modify(|answers| {
            answers.from.push(from);
            match answer {
                [CONNECTED] => answers.is_connected = true,
                [COMING] => answers.is_coming = true,
                [BACKUP, of @ ..] => answers.backups_of.extend(of.try_into().map(PeerId::from_public_key)),
                _ => {}
            }
        });
    }

    fn publish(&self, topic: &Topic, headers: &[u8], payload: &[u8]) {
        if let Err(reason) = self.announcer.lock().publish_with(topic, headers, payload, Instant::now()) {
            debug!(%topic, %reason, "could not publish a message for an MQTT takeover");
        }
    }
}

/// `None` for any other message.
fn read_seen(payload: &[u8]) -> Option<(Key, Seen)> {
    let (key, seen) = Seen::get(payload.strip_prefix(&SEEN[..])?).ok()?;
    Some((Key(key), seen))
}

fn read_claim(Heard { mut payload, headers, .. }: Heard) -> Option<(Token, Claim, Key)> {
    let (token, kind) = (payload.try_get_u64().ok()?.to_be_bytes(), payload.try_get_u8().ok()?);
    let claim = match (kind, Headers::decode(&headers).unwrap_or_default().get(SESSION)) {
        (TAKEOVER, None) => Claim::End,
        (TAKEOVER, Some(b"recover")) => Claim::Recover,
        (TAKEOVER, Some(_)) => Claim::Move,
        _ => Claim::Query,
    };
    // A key may be kept for long, and must not keep its whole run in memory.
    Some((token, claim, Key(Bytes::copy_from_slice(&payload))))
}

fn released_topic(node: PeerId) -> Topic {
    Topic::parse(&format!("$mqtt.released.{node}")).expect("a node id is a valid token")
}
