//! A session beside a stream, in virtual time.

mod exact;
mod sharing;

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use sinew_core::session::{Codec, Item};
use sinew_mqtt::fill::{Cursor, Found, Page, Read, Sources, View};
use sinew_mqtt::saved::{Clock, Record, Status};
use sinew_mqtt::{MqttCodec, Process};

use crate::exercise::{Recorder, config};
use crate::support::{Server, connect_v3, entry, packet};

const STEP: Duration = Duration::from_millis(100);

struct World {
    server: Server,
    clock: Clock,
    sources: Arc<Sources>,
    stream: Vec<Found>,
    has_store: bool,
    /// How far the node's clock is off, while no leader has told it the date.
    guess_ms: Option<i64>,
    outage_ms: u64,
    is_online: bool,
    got: Vec<u8>,
}

impl World {
    /// The stream has one message from before the subscription.
    fn new(qos: u8) -> Self {
        Self::guessing(qos, None)
    }

    fn guessing(qos: u8, guess_ms: Option<i64>) -> Self {
        let server = Server::connected(&connect_v3());
        let sources = Arc::new(Sources::new(vec![("s".to_owned(), vec!["t".parse().unwrap()])]));
        let clock = server.clock();
        let mut world = Self {
            server,
            clock,
            sources,
            stream: Vec::new(),
            has_store: true,
            guess_ms,
            outage_ms: 0,
            is_online: true,
            got: Vec::new(),
        };

        world.run(1);
        world.store(255);
        world.run(1);
        world.server.send(0x82, &[0, 1, 0, 1, b't', qos]);
        world
    }

    fn follow_store(&mut self) {
        let is_guess = self.guess_ms.is_some();
        let clock =
            Clock { unix_ms: self.clock.unix_ms.saturating_add_signed(self.guess_ms.unwrap_or(0)), ..self.clock };
        let settled_ms = if is_guess { 0 } else { clock.date(self.server.now) - 30_000 };
        let view =
            View { sources: Some(Arc::clone(&self.sources)), clock, is_guess, settled_ms, outage_ms: self.outage_ms };
        self.server.codec.follow_store(Arc::new(view), true, self.server.now);
    }

    fn store(&mut self, payload: u8) {
        let seq = self.stream.len() as u64;
        let stored_ms = self.clock.date(self.server.now);
        self.stream.push(Found {
            seq,
            stored_ms,
            topic: "t".to_owned(),
            payload: vec![payload].into(),
            ..Found::default()
        });
    }

    fn deliver(&mut self, payload: u8) {
        self.server.deliver("t", &entry(&[("mqtt-qos", b"1")], &[payload]), None);
    }

    fn publish(&mut self, payload: u8) {
        self.store(payload);
        self.deliver(payload);
        self.run(1);
    }

    fn lose(&mut self, payload: u8) {
        self.store(payload);
        let Server { codec, session, output, now } = &mut self.server;
        codec.write(Item::Gap { subscription: session.subscriptions[0], missed: 1 }, session, output, *now);
    }

    fn set_online(&mut self, is_online: bool) {
        self.server.codec.go_offline();
        self.is_online = is_online;
        if is_online {
            self.server.resume(&connect_v3());
        }
    }

    fn record(&self) -> Record {
        let mut record = Record::new(Status::default(), self.server.codec.state(self.is_online, self.clock));
        self.server.codec.save_history(&mut record);
        self.server.codec.save_messages(&mut record);
        record
    }

    fn restore(&mut self, record: &Record) {
        self.is_online = false;
        self.server.output.clear();
        self.server.session = Recorder::default();
        self.server.codec = MqttCodec::resubscribe(record, &config(), &mut self.server.session, self.clock).unwrap();
        self.server.codec.track(Process { id: 2, clock: self.clock });
        self.follow_store();
        self.server.codec.restore(record, self.clock).unwrap();
    }

    /// A node returns with this copy of the session.
    fn merge(&mut self, record: &Record) {
        let mut other = Self::new(1);
        other.restore(record);
        let Server { codec, session, now, .. } = &mut self.server;
        codec.merge_subscriptions(&other.server.codec, session, *now);
        codec.merge(&other.server.codec, session, *now);
    }

    fn page(&self, read: &Read) -> Page {
        let start = self.stream.partition_point(|found| found.seq < read.cursor.seq || found.stored_ms < read.from_ms);
        let end = self.stream.len().min(start + 3);
        Page {
            messages: self.stream[start..end].iter().cloned().collect(),
            next: Cursor { stream_id: 1, seq: end as u64 },
            at_end: end == self.stream.len(),
            is_whole: true,
            ..Page::default()
        }
    }

    /// In each step the session reads at most one page, and the client acknowledges what it has got.
    fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            self.server.now += STEP;
            self.follow_store();
            if let Some(read) = self.server.codec.next_read(self.server.now) {
                let page = self.has_store.then(|| self.page(&read));
                self.server.codec.take_page(page, self.server.now);
            }

            let Server { codec, session, output, now } = &mut self.server;
            codec.write_held(session, output, *now);
            while let Some(&len) = self.server.output.get(1) {
                let answer = match self.server.output.split_to(2 + usize::from(len))[..] {
                    [kind @ (0x32 | 0x3a | 0x34), .., high, low, payload] => {
                        self.got.push(payload);
                        packet(if kind == 0x34 { 0x50 } else { 0x40 }, &[high, low])
                    }
                    [0x62, _, high, low] => packet(0x70, &[high, low]),
                    _ => continue,
                };
                self.server.read(&answer).unwrap();
            }
        }
    }

    fn finish(mut self) -> Vec<u8> {
        self.set_online(true);
        self.run(400);
        assert!(!self.server.codec.has_open_gap());
        self.got
    }
}

#[test]
fn a_subscription_starts_at_the_right_message_whatever_the_clock_of_its_node_showed() {
    for guess_ms in [-60_000, 0, 60_000] {
        let mut world = World::guessing(1, Some(guess_ms));
        world.run(1);
        world.store(1);
        world.run(50);

        world.guess_ms = None;
        world.run(1);
        world.lose(2);
        assert_eq!(world.finish(), [1, 2], "{guess_ms}");
    }
}

#[test]
fn a_message_that_is_stored_late_still_comes_before_the_newer_ones() {
    let mut world = World::new(1);
    world.lose(1);
    world.deliver(3);
    world.run(100);
    world.outage_ms = world.clock.date(world.server.now);
    world.run(100);
    world.store(2);
    world.store(3);
    assert_eq!(world.finish(), [1, 2, 3]);
}

#[test]
fn without_the_store_live_messages_flow_and_the_newest_comes_last_again() {
    let mut world = World::new(1);
    world.has_store = false;
    world.lose(1);
    world.publish(2);
    world.run(1_000);
    assert_eq!(world.got, [2]);

    world.has_store = true;
    assert_eq!(world.finish(), [2, 1, 2]);
}

#[test]
fn a_live_message_that_a_fault_has_delayed_is_followed_by_the_newest_again() {
    let mut world = World::new(1);
    world.store(1);
    world.publish(2);
    world.server.codec.report_gap();
    world.server.codec.next_read(world.server.now);
    world.deliver(1);
    assert_eq!(world.finish(), [2, 1, 2]);
}

#[test]
fn a_replay_repeats_the_newest_message_if_the_client_has_got_an_older_one_after_it() {
    let mut world = World::new(1);
    world.store(1);
    world.publish(2);
    world.deliver(1);
    world.run(1);
    world.server.codec.report_gap();
    assert_eq!(world.finish(), [2, 1, 2]);
}

#[test]
fn an_old_message_that_was_never_stored_is_followed_by_the_newest_again() {
    let mut world = World::new(1);
    world.lose(1);
    world.deliver(2);
    world.run(1);
    world.publish(3);
    assert_eq!(world.finish(), [1, 3, 2, 1, 3]);
}

#[test]
fn a_message_that_its_stream_refuses_is_delivered() {
    let mut world = World::new(1);
    world.lose(1);
    world.deliver(2);
    world.run(160);
    assert_eq!(world.got, [1, 2]);
}

#[test]
fn what_neither_the_queue_nor_the_stream_has_counts_as_dropped() {
    let mut world = World::new(1);
    world.set_online(false);
    world.deliver(1);
    (2..6).for_each(|payload| world.publish(payload));
    world.set_online(true);
    world.run(100);
    assert_eq!((world.got, world.server.session.dropped), (vec![2, 3, 4, 5], 1));
}

#[test]
fn a_crash_repeats_what_was_in_flight_and_not_what_was_acknowledged() {
    let mut world = World::new(1);
    world.publish(1);
    world.store(2);
    world.deliver(2);
    world.restore(&world.record());
    world.server.codec.report_gap();
    assert_eq!(world.finish(), [1, 2]);
}

#[test]
fn a_crash_of_a_busy_session_repeats_nothing_that_was_saved() {
    let mut world = World::new(1);
    let published: Vec<u8> = (0..250).chain(0..100).collect();
    published.iter().for_each(|payload| world.publish(*payload));
    world.restore(&world.record());
    world.server.codec.report_gap();
    assert_eq!(world.finish(), published);
}

#[test]
fn a_copy_that_returns_does_not_repeat_the_time_of_its_absence() {
    // The gap of the crash is still open, or long closed.
    for steps in [100, 1_000] {
        let mut world = World::new(1);
        world.publish(1);
        world.run(290);
        let stale = world.record();
        world.lose(2);
        world.run(steps);
        world.merge(&stale);
        assert_eq!(world.finish(), [1, 2]);
    }
}

#[test]
fn a_session_that_began_anew_is_filled_from_the_position_of_its_older_copy() {
    let mut world = World::new(1);
    let older = world.record();
    world.server.codec = Server::connected(&connect_v3()).codec;
    world.store(1);
    world.run(1_000);
    world.server.send(0x82, &[0, 1, 0, 1, b't', 1]);
    world.merge(&older);
    assert_eq!(world.finish(), [1]);
}

#[test]
fn a_subscription_that_the_backup_has_missed_comes_back_with_the_original() {
    let mut world = World::new(1);
    let backup = world.record();
    world.run(1);
    world.server.send(0x82, &[0, 2, 0, 1, b'u', 1]);
    let original = world.record();

    world.restore(&backup);
    world.set_online(true);
    world.merge(&original);
    assert_eq!(world.server.session.subscriptions.len(), 2);
}

#[test]
fn a_subscription_at_qos_0_gets_no_replay() {
    for (qos, filled) in [(0, 0), (1, 1), (2, 1)] {
        let mut world = World::new(qos);
        world.lose(1);
        world.server.codec.report_gap();
        assert_eq!(world.finish().len(), filled);
    }
}

/// Returns what was published and what has arrived. The events from 9 on are faults.
fn play(events: &[(u8, usize)], payloads: u8) -> (Vec<u8>, Vec<u8>) {
    let mut world = World::new(1);
    let mut saved = world.record();
    for &(event, steps) in events {
        let payload = world.stream.len() as u8 % payloads;
        match event {
            0..5 => world.publish(payload),
            5 | 6 => world.set_online(event == 5),
            7 => world.run(steps),
            8 => {
                world.set_online(false);
                world.restore(&world.record());
            }
            9 => world.lose(payload),
            10 => saved = world.record(),
            _ => {
                world.store(payload);
                world.restore(&saved);
                world.server.codec.report_gap();
            }
        }
        world.run(1);
    }
    (world.stream[1..].iter().map(|found| found.payload[0]).collect(), world.finish())
}

proptest! {
    #[test]
    fn sleeping_moving_and_overflowing_repeat_nothing(events in prop::collection::vec((0..9_u8, 0..500_usize), 0..60)) {
        let (published, got) = play(&events, 200);
        prop_assert_eq!(got, published);
    }

    #[test]
    fn faults_lose_nothing_and_keep_the_order(events in prop::collection::vec((0..12_u8, 0..500_usize), 0..60)) {
        let (published, mut got) = play(&events, 200);
        prop_assert_eq!(got.last(), published.last());

        let mut known = std::collections::BTreeSet::new();
        got.retain(|payload| known.insert(*payload));
        prop_assert_eq!(got, published);
    }

    #[test]
    fn equal_payloads_are_not_taken_for_each_other(
        events in prop::collection::vec((0..12_u8, 0..500_usize), 0..60),
        payloads in 1..3_u8,
    ) {
        let (published, got) = play(&events, payloads);
        let mut rest = got.iter();
        prop_assert!(published.iter().all(|payload| rest.any(|next| next == payload)), "{:?} of {:?}", got, published);
        prop_assert_eq!(got.last(), published.last());
    }
}
