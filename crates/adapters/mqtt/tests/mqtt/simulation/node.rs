//! What a node does for its sessions, as `sinew-protocols` does it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use sinew_core::session::{Codec, Item, Messages};
use sinew_mqtt::fill::{Acknowledgements, Read, ShareClaims, Sources, View};
use sinew_mqtt::saved::{Clock, Follower, Link, Record, Status, Table};
use sinew_mqtt::{Connect, MqttCodec, MqttConfig, OfflineLimits, Process, Progress};

use crate::exercise::{Recorder, Server, config};

/// The store's date at the start.
pub(super) const EPOCH_MS: u64 = 1_800_000_000_000;
/// The most messages that wait for a client that is offline.
const OFFLINE_QUEUE: usize = 20;
/// A node asks for the store's date this often.
const ROUND_MS: u64 = 5_000;
const ROUNDS_TO_SETTLE: usize = 6;

/// The records of a node's sessions, by subscriber.
pub(super) type Records = BTreeMap<usize, Saved>;

#[derive(Debug, Clone, Default)]
pub(super) struct Saved {
    pub(super) record: Record,
    delivered: Rc<BTreeSet<usize>>,
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) server: Server,
    pub(super) status: Status,
    /// The open read, and when it has begun.
    pub(super) read: Option<(Read, u64)>,
    /// The messages that the client has got from this copy, from its ancestors, or from a copy that it has merged.
    pub(super) delivered: Rc<BTreeSet<usize>>,
    saved: Option<Progress>,
}

impl Session {
    pub(super) fn set_link(&mut self, link: Link) {
        if link != Link::Connected {
            self.server.codec.go_offline();
            self.server.output.clear();
            self.status.used_ms |= 1;
        }
        self.status.link = link;
        self.status.recovered_ms = 0;
        self.saved = None;
    }

    pub(super) fn deliver(&mut self, topic: &str, entries: &[u8], origin: u64) {
        let Server { codec, session, output, now } = &mut self.server;
        let subscriptions = &session.subscriptions.clone();
        let messages = Messages { topic, subscriptions, entries, count: 1, origin, ..Messages::default() };
        codec.write(Item::Messages(messages), session, output, *now);
    }

    pub(super) fn note_delivered<'a>(&mut self, numbers: impl IntoIterator<Item = &'a usize>) {
        numbers.into_iter().for_each(|number| _ = Rc::make_mut(&mut self.delivered).insert(*number));
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.note_delivered(other.delivered.iter());

        let Server { codec, session, now, .. } = &mut self.server;
        codec.merge_subscriptions(&other.server.codec, session, *now);
        codec.merge(&other.server.codec, session, *now);
        self.saved = None;
    }
}

#[derive(Debug)]
pub(super) struct Node {
    pub(super) is_up: bool,
    pub(super) is_cut_off: bool,
    pub(super) sessions: BTreeMap<usize, Session>,
    pub(super) file: Records,
    /// The records of the previous node.
    pub(super) backup: Records,
    pub(super) claims: ShareClaims,
    pub(super) acknowledged: Acknowledgements,
    /// Its own clock, which may be wrong.
    pub(super) clock: Clock,
    pub(super) view: Arc<View>,
    process: u64,
    dates: VecDeque<u64>,
    next_round_ms: u64,
    had_leader: bool,
    config: MqttConfig,
}

impl Node {
    pub(super) fn start(process: u64, clock: Clock, file: Records, now: Instant) -> Self {
        let sources = Some(Arc::new(Sources::new(vec![("s".to_owned(), vec!["t.*".parse().unwrap()])])));
        let mut node = Self {
            is_up: true,
            is_cut_off: false,
            sessions: BTreeMap::new(),
            file: Records::new(),
            backup: Records::new(),
            claims: ShareClaims::default(),
            acknowledged: Acknowledgements::default(),
            clock,
            view: Arc::new(View { sources, clock, is_guess: true, settled_ms: 0, outage_ms: 0 }),
            process,
            dates: VecDeque::new(),
            next_round_ms: 0,
            had_leader: false,
            config: MqttConfig {
                offline: OfflineLimits { messages: OFFLINE_QUEUE, bytes: 1 << 16, qos0: false },
                ..config()
            },
        };
        node.recover(&file, now);
        node
    }

    /// Continues sessions from the file or from a backup.
    pub(super) fn recover(&mut self, records: &Records, now: Instant) {
        for (subscriber, saved) in records {
            let mut session = self.restore(saved, now);
            session.server.codec.report_gap();
            session.status.recovered_ms = self.clock.date(now);
            self.admit(*subscriber, session);
        }
    }

    pub(super) fn create(&self, connect: &[u8], now: Instant) -> Session {
        let (connect, _) = Connect::read(connect, &mut BytesMut::new()).unwrap().unwrap();
        self.session(MqttCodec::new(&connect, &self.config, now), Recorder::default(), now)
    }

    /// The record goes through its encoding, as it does on a disk or a link.
    pub(super) fn restore(&self, saved: &Saved, now: Instant) -> Session {
        let clock = Clock { now, unix_ms: self.clock.date(now) };
        let mut table = Table::default();
        table.insert("key".into(), saved.record.clone());
        let changes = Follower::new(&table).changes(&table, usize::MAX, clock);

        let mut table = Table::default();
        table.apply(&changes, &self.config.budget, clock).unwrap();
        let (_, record) = table.get(b"key").unwrap();

        let mut recorder = Recorder::default();
        let codec = MqttCodec::resubscribe(record, &self.config, &mut recorder, clock).unwrap();
        let mut session = self.session(codec, recorder, now);
        session.server.codec.restore(record, clock).unwrap();
        session.status = Status { link: Link::Offline, ..record.status.clone() };
        session.delivered = Rc::clone(&saved.delivered);
        session
    }

    fn session(&self, mut codec: MqttCodec, session: Recorder, now: Instant) -> Session {
        codec.track(Process { id: self.process, clock: self.clock });
        codec.follow_store(Arc::clone(&self.view), false, now);
        let server = Server { codec, session, output: BytesMut::new(), now };
        Session { server, status: Status::default(), read: None, delivered: Rc::default(), saved: None }
    }

    /// Of two copies, the one with the higher rank stays. A connected copy always does.
    pub(super) fn admit(&mut self, subscriber: usize, mut session: Session) {
        if let Some(mut other) = self.sessions.remove(&subscriber) {
            if other.status.link == Link::Connected || other.status.rank() >= session.status.rank() {
                std::mem::swap(&mut session, &mut other);
            }
            session.merge(&other);
        }

        self.sessions.insert(subscriber, session);
        self.file.remove(&subscriber);
        self.save();
    }

    /// Gives up a session that moves away.
    pub(super) fn release(&mut self, subscriber: usize) -> Option<Saved> {
        let session = self.sessions.get_mut(&subscriber)?;
        if session.status.link == Link::Connected {
            session.set_link(Link::Offline);
        }
        session.saved = None;
        self.save();

        self.sessions.remove(&subscriber);
        self.file.remove(&subscriber)
    }

    /// Saves only what the codec asks for, so a connected session's record is some seconds old.
    pub(super) fn save(&mut self) {
        for (subscriber, Session { server, status, delivered, saved, .. }) in &mut self.sessions {
            let progress = server.codec.progress();
            let file = self.file.entry(*subscriber).or_default();
            file.delivered = Rc::clone(delivered);

            let record = &mut file.record;
            if saved.as_ref().is_none_or(|saved| saved.subscriptions != progress.subscriptions) {
                let state = server.codec.state(status.link == Link::Connected, self.clock);
                let mut head = Record::new(status.clone(), state);
                server.codec.save_history(&mut head);
                record.set_head(head);
            }

            server.codec.save_messages(record);
            server.codec.note_saved();
            *saved = Some(progress);
        }
    }

    pub(super) fn notice_fault(&mut self) {
        self.sessions.values_mut().for_each(|session| session.server.codec.suspect_gap());
    }

    fn learn_date(&mut self, start: Instant) {
        let view = Arc::make_mut(&mut self.view);
        view.clock = Clock { now: start, unix_ms: EPOCH_MS };
        view.is_guess = false;
    }

    /// A node that has read a page asks for the store's date, unless it has it already.
    pub(super) fn confirm_date(&mut self, start: Instant) {
        if self.view.is_guess {
            self.learn_date(start);
            for Session { server, .. } in self.sessions.values_mut() {
                server.codec.follow_store(Arc::clone(&self.view), true, server.now);
            }
        }
    }

    /// Sets the time, and asks the leader for the store's date if that is due.
    pub(super) fn advance(&mut self, time_ms: u64, start: Instant, has_leader: bool) {
        let now = start + Duration::from_millis(time_ms);
        let before = Arc::clone(&self.view);
        if std::mem::replace(&mut self.had_leader, has_leader) != has_leader {
            Arc::make_mut(&mut self.view).outage_ms = before.clock.date(now);
        }

        if time_ms >= self.next_round_ms {
            self.next_round_ms = time_ms + ROUND_MS;
            if has_leader {
                self.dates.push_back(EPOCH_MS + time_ms);
                let settled_ms = if self.dates.len() > ROUNDS_TO_SETTLE { self.dates.pop_front() } else { None };
                self.learn_date(start);
                Arc::make_mut(&mut self.view).settled_ms = settled_ms.unwrap_or(0);
            }
        }

        for session in self.sessions.values_mut() {
            session.server.now = now;
            if !Arc::ptr_eq(&before, &self.view) {
                session.server.codec.follow_store(Arc::clone(&self.view), true, now);
            }
        }
    }
}
