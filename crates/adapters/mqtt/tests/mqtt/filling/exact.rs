//! The replay of messages that are published and subscribed at QoS 2. Their payloads repeat, as those of commands do.

use proptest::prelude::*;
use sinew_mqtt::saved::Table;
use sinew_wire::entry::Entries;

use super::World;
use crate::exercise::config;
use crate::support::entry;

const QOS_2: &[(&str, &[u8])] = &[("mqtt-qos", b"2")];

impl World {
    fn store_exact(&mut self, payload: u8) {
        self.store(payload);
        let entries = entry(QOS_2, &[]);
        self.stream.last_mut().unwrap().headers = Entries::new(&entries).next().unwrap().1.headers.to_vec().into();
    }

    fn publish_exact(&mut self, payload: u8) {
        self.store_exact(payload);
        self.server.deliver("t", &entry(QOS_2, &[payload]), None);
        self.run(1);
    }

    fn crash(&mut self) {
        self.restore(&self.record());
        self.server.codec.report_gap();
    }
}

#[test]
fn a_message_waits_until_its_session_is_saved() {
    let mut world = World::new(2);
    world.publish(1);
    assert!(!world.server.codec.must_save_first());
    world.publish_exact(1);
    assert!(world.server.codec.must_save_first());
}

#[test]
fn a_live_copy_that_comes_long_after_the_replay_is_not_sent_but_an_equal_message_is() {
    for is_new in [false, true] {
        let mut world = World::new(2);
        world.store_exact(1);
        world.crash();
        world.set_online(true);
        world.run(200);

        if is_new {
            world.store_exact(1);
        }
        world.server.deliver("t", &entry(QOS_2, &[1]), None);
        assert_eq!(world.finish(), vec![1; 1 + usize::from(is_new)]);
    }
}

#[test]
fn a_saved_list_opens() {
    let mut world = World::new(2);
    for payload in [1, 2] {
        world.store_exact(payload);
        world.run(1);
    }

    // The client has got the first message live, and the second one from a replay.
    let mut table = Table::default();
    let saved = std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/mqtt/stored/qos2-list")).unwrap();
    table.apply(&saved, &config().budget, world.clock).unwrap();
    world.restore(table.get(b"key").unwrap().1);
    world.server.codec.report_gap();
    [1, 2].into_iter().for_each(|payload| world.store_exact(payload));
    assert_eq!(world.finish(), [1, 2]);
}

proptest! {
    #[test]
    fn crashes_and_a_full_queue_neither_lose_nor_repeat_a_message(steps in prop::collection::vec((0..8_u8, 0..2_u8), 0..30)) {
        let mut world = World::new(2);
        let mut published = Vec::new();
        for (step, payload) in steps {
            match step {
                0 => {
                    world.crash();
                    world.store_exact(payload);
                    published.push(payload);
                }
                1 => world.set_online(payload == 0),
                2 => world.set_online(true),
                3 => world.run(usize::from(payload) * 400),
                _ => {
                    world.publish_exact(payload);
                    published.push(payload);
                }
            }
            world.run(1);
        }
        prop_assert_eq!(world.finish(), published);
    }
}
