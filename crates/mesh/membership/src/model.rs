//! Model test: a replica converges to its origin even if messages are lost, repeated or reordered.

use std::collections::BTreeMap;

use proptest::prelude::*;

use crate::published::Published;
use crate::record::check_changes;
use crate::replica::{KeyUpdate, PageCursor, Replica};
use crate::size::size;
use crate::state::Change;
use crate::wire::Page;
use crate::{Interest, Key, MembershipConfig, ServiceSummary, Value};

/// One step of a test run.
#[derive(Debug, Clone)]
enum Step {
    Set(u8, Option<u8>),
    /// Creates a record with this many bytes of inline changes, and delivers it now or later.
    Inline(usize, bool),
    Ask,
    /// A response in flight arrives.
    Answer(usize),
    /// A record in flight arrives.
    Hear(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => (0..24u8, proptest::option::weighted(0.6, 0..4u8)).prop_map(|(key, value)| Step::Set(key, value)),
        2 => (prop_oneof![Just(0_usize), Just(100), Just(400), Just(4_000)], any::<bool>())
            .prop_map(|(room, now)| Step::Inline(room, now)),
        2 => Just(Step::Ask),
        2 => (0..4_usize).prop_map(Step::Answer),
        1 => (0..4_usize).prop_map(Step::Hear),
    ];
    proptest::collection::vec(step, 1..120)
}

fn key(number: u8) -> Key {
    if number < 16 { Key::Interest(format!("a.{number}.>")) } else { Key::Service(format!("service-{number}")) }
}

fn value(key: &Key, number: u8) -> Value {
    let number = u32::from(number);
    match key {
        Key::Interest(_) => {
            let groups = (0..number).map(|group| (format!("group-{group}"), number)).collect();
            Value::Interest(Interest { direct: number + 1, blocking: number / 2, groups })
        }
        Key::Service(_) => Value::Service(ServiceSummary { instances: number }),
    }
}

/// The map that both sides have to agree with, and what it was at each version.
#[derive(Default)]
struct Model {
    now: BTreeMap<Key, Value>,
    at: BTreeMap<u64, BTreeMap<Key, Value>>,
}

fn page(origin: &Published, cursor: PageCursor) -> Page {
    origin.page(1, cursor.after, cursor.since)
}

fn held(replica: &Replica) -> BTreeMap<Key, Value> {
    replica.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: size(250, 2_000), ..ProptestConfig::default() })]

    #[test]
    fn a_replica_converges_to_its_origin(steps in steps(), max_tombstones in prop_oneof![Just(0_usize), Just(3), Just(1_000)]) {
        let config = MembershipConfig { max_tombstones, ..MembershipConfig::new("model") };
        let (mut origin, mut replica, mut model) = (Published::default(), Replica::default(), Model::default());
        model.at.insert(0, BTreeMap::new());
        // The state as reconstructed from events alone.
        let mut view: BTreeMap<Key, Value> = BTreeMap::new();
        let mut updates = Vec::new();
        let mut answers: Vec<(PageCursor, Page)> = Vec::new();
        let mut records: Vec<(u64, u64, Vec<Change>)> = Vec::new();
        for step in steps {
            let before = replica.version();
            match step {
                Step::Set(number, set) => {
                    let key = key(number);
                    let set = set.map(|number| value(&key, number));
                    let version = origin.set(key.clone(), set.clone(), &config).expect("far from every bound");
                    match set {
                        Some(value) => model.now.insert(key, value),
                        None => model.now.remove(&key),
                    };
                    prop_assert!(version <= origin.version());
                    model.at.insert(origin.version(), model.now.clone());
                }
                Step::Inline(room, now) => {
                    let (base, changes) = origin.latest(room);
                    prop_assert!(check_changes(&changes, base, origin.version()).is_ok());
                    if now {
                        replica.apply(base, origin.version(), &changes, &config, usize::MAX, &mut updates).expect("room");
                    } else {
                        records.push((base, origin.version(), changes));
                    }
                }
                Step::Ask => answers.push((replica.next(), page(&origin, replica.next()))),
                Step::Answer(index) => {
                    if let Some((cursor, page)) = answers.get(index).cloned() {
                        answers.remove(index);
                        let start = if page.reset { 0 } else { cursor.after };
                        prop_assert!(check_changes(&page.changes, start, page.upto).is_ok());
                        replica.apply_page(cursor, page, &config, usize::MAX, &mut updates).expect("room");
                    }
                }
                Step::Hear(index) => {
                    if let Some((base, version, changes)) = records.get(index) {
                        replica.apply(*base, *version, changes, &config, usize::MAX, &mut updates).expect("room");
                    }
                }
            }
            for KeyUpdate { key, value, .. } in updates.drain(..) {
                match value {
                    Some(value) => view.insert(key, value),
                    None => view.remove(&key),
                };
            }
            prop_assert!(replica.version() >= before, "versions do not go back");
            prop_assert_eq!(&held(&replica), &view);
            prop_assert_eq!(&view, &model.at[&replica.version()], "at version {}", replica.version());
            prop_assert!(origin.tombstones() <= max_tombstones);
            prop_assert_eq!(origin.len(), model.now.len());
        }
        // Without further changes, pulling must terminate.
        for round in 0.. {
            prop_assert!(round < 10, "it does not end");
            let cursor = replica.next();
            let page = page(&origin, cursor);
            if !replica.apply_page(cursor, page, &config, usize::MAX, &mut updates).expect("room") {
                break;
            }
        }
        prop_assert_eq!(replica.version(), origin.version());
        prop_assert_eq!(held(&replica), model.now);
    }

    #[test]
    fn charged_memory_is_released(steps in proptest::collection::vec((0..24u8, proptest::option::of(0..4u8)), 1..100)) {
        let config = MembershipConfig::new("model");
        let (mut origin, mut replica, mut updates) = (Published::default(), Replica::default(), Vec::new());
        for (number, set) in steps {
            let key = key(number);
            let set = set.map(|number| value(&key, number));
            origin.set(key, set, &config).expect("far from every bound");
            let cursor = replica.next();
            replica.apply_page(cursor, page(&origin, cursor), &config, usize::MAX, &mut updates).expect("room");
        }
        for number in 0..24 {
            origin.set(key(number), None, &config).expect("removals always fit");
        }
        let cursor = replica.next();
        replica.apply_page(cursor, page(&origin, cursor), &config, usize::MAX, &mut updates).expect("room");
        prop_assert_eq!((replica.len(), replica.bytes(), origin.len()), (0, 0, 0));
    }
}

#[test]
fn a_large_state_comes_in_pages() {
    let config = MembershipConfig { max_tombstones: 10, ..MembershipConfig::new("model") };
    let (mut origin, mut replica, mut updates) = (Published::default(), Replica::default(), Vec::new());
    let name = |number: usize| Key::Interest(format!("{}.{number}", "x".repeat(100)));
    let interest = || Some(Value::Interest(Interest { direct: 1, ..Interest::default() }));
    let pull = |replica: &mut Replica, origin: &Published, updates: &mut Vec<_>| {
        let mut pages = 0;
        loop {
            let cursor = replica.next();
            let page = page(origin, cursor);
            let size = crate::wire::encode(&crate::wire::Response::Page(page.clone())).len();
            assert!(size <= crate::MAX_REQUEST, "a page of {size} bytes");
            pages += 1;
            assert!(pages < 100, "it does not end");
            if !replica.apply_page(cursor, page, &config, usize::MAX, updates).expect("room") {
                return pages;
            }
        }
    };
    for number in 0..20_000 {
        origin.set(name(number), interest(), &config).expect("room");
    }
    assert!(pull(&mut replica, &origin, &mut updates) > 5);
    assert_eq!((replica.len(), updates.len()), (20_000, 20_000));
    updates.clear();
    // Remove more keys than there are tombstones.
    for number in 0..5_000 {
        origin.set(name(number * 2), None, &config).expect("removals always fit");
    }
    assert!(pull(&mut replica, &origin, &mut updates) > 3, "the full state is sent");
    assert_eq!((replica.len(), updates.len()), (15_000, 5_000), "but only what changed is an event");
    assert!(updates.iter().all(|updates| updates.value.is_none()));
}
