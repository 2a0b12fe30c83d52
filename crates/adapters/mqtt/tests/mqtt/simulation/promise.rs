//! The promise of `docs/reference/guarantees.md`, checked at the end of a run.

use std::collections::{BTreeMap, BTreeSet};

use super::client::{BRIDGE, EXACT, Kind, Published, Subscriber};
use super::world::World;

/// The publishers send about this many messages in 8 s.
const MAX_SHARED_REPEATS: usize = 26;

pub(super) fn check(world: &World) -> Result<(), String> {
    let number_of = |payload: &[u8]| usize::from(u16::from_be_bytes([payload[0], payload[1]]));
    let stored: BTreeSet<_> = world.stream.iter().map(|found| number_of(&found.payload)).collect();
    assert!(!stored.is_empty() || world.faults > 0);

    let mut shared = Vec::new();
    for subscriber in &world.subscribers {
        match subscriber.kind {
            Kind::Shared => shared.extend(&subscriber.got),
            kind => check_subscriber(world, subscriber, &stored).map_err(|breach| format!("{kind:?} {breach}"))?,
        }
    }

    let distinct: BTreeSet<usize> = shared.iter().copied().collect();
    let repeats = shared.len() - distinct.len();
    if let Some(number) = stored.difference(&distinct).next() {
        return Err(format!("no member of the shared subscription has got message {number}"));
    } else if world.faults <= 1 && repeats > world.resent + MAX_SHARED_REPEATS {
        return Err(format!("the shared subscription has got {repeats} repeats"));
    }

    let mut sessions = world.nodes.iter().flat_map(|node| node.sessions.values());
    if sessions.any(|session| session.server.codec.has_open_gap()) {
        Err("a gap stays open".to_owned())
    } else {
        Ok(())
    }
}

fn check_subscriber(world: &World, subscriber: &Subscriber, stored: &BTreeSet<usize>) -> Result<(), String> {
    let is_from = |publisher, number: usize| world.published[number].publisher == publisher;
    let is_echo = |number| subscriber.kind == Kind::Bridge && is_from(BRIDGE, number);
    let is_exact = |number| subscriber.kind == Kind::Qos2 && is_from(EXACT, number);

    let mut got = BTreeSet::new();
    let mut last_of_publisher = BTreeMap::new();
    let mut last_on_topic = BTreeMap::new();
    for &number in &subscriber.got {
        let Published { publisher, topic } = world.published[number];
        let is_repeat = !got.insert(number);
        let is_in_order = last_of_publisher.insert(publisher, number).is_none_or(|last| last < number);
        last_on_topic.insert((publisher, topic), number);

        if is_echo(number) {
            return Err(format!("has got its own message {number}"));
        } else if is_repeat && is_exact(number) && !subscriber.unknown_to_a_copy.contains(&number) {
            return Err(format!("has got message {number} of QoS 2 twice"));
        } else if world.faults == 0 && !is_in_order {
            return Err(format!("has got message {number} out of order, without a fault"));
        }
    }

    // A message of QoS 2 is not replayed if it may have been sent. Copies that merge can doubt further ones.
    let is_owed = |number: &usize| world.faults <= 1 && is_exact(*number) && !subscriber.cut_short.contains(number);
    if let Some(number) = stored.difference(&got).find(|number| is_owed(number)) {
        return Err(format!("lacks message {number} of QoS 2, which was never sent"));
    }

    for &number in stored.iter().filter(|number| !is_echo(**number) && !is_exact(**number)) {
        let Published { publisher, topic } = world.published[number];
        if !got.contains(&number) {
            return Err(format!("lacks message {number}"));
        } else if let Some(last) = last_on_topic.get(&(publisher, topic)).filter(|last| **last < number) {
            return Err(format!("ends on message {last}, which is older than {number}"));
        }
    }
    Ok(())
}
