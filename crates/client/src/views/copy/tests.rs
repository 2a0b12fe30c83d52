use std::collections::BTreeMap;

use proptest::prelude::*;
use sinew_wire::view::Presence;

use super::*;

const PEER: PeerId = PeerId::from_public_key([1; 32]);
const COMPLETE: ViewEvent = ViewEvent::State { is_complete: true };
const INCOMPLETE: ViewEvent = ViewEvent::State { is_complete: false };

fn presence() -> LocalCopy {
    LocalCopy::new(ViewSource::Presence { prefix: String::new(), by_name: false })
}

fn instance(name: &str, state: &str) -> ViewEvent {
    let mut presence = Presence::new(name.to_owned(), PEER, 1);
    presence.metadata.push(("state".to_owned(), state.to_owned()));
    ViewEvent::Instance(presence)
}

fn left(name: &str, may_return: bool) -> ViewEvent {
    ViewEvent::Left { name: name.to_owned(), provider: PEER, instance: 1, may_return }
}

/// The events of a value, whose payload is its time.
fn value(topic: &str, time: u64, ttl_ms: u64) -> [ViewEvent; 3] {
    let mut bytes = BytesMut::new();
    entry::Entry { id: b"", headers: b"", payload: time.to_string().as_bytes() }.encode(&mut bytes);

    let len = bytes.len() as u32;
    let start = ViewValue { topic: topic.to_owned(), time, ttl_ms, publisher: PEER, instance: 1, seq: time, len };
    [ViewEvent::Value(start), ViewEvent::Part(bytes[..3].to_vec()), ViewEvent::Part(bytes[3..].to_vec())]
}

fn apply(copy: &mut LocalCopy, events: impl IntoIterator<Item = ViewEvent>, now: Instant) {
    events.into_iter().for_each(|event| copy.apply(event, now).unwrap());
}

fn text(entry: &Entry) -> String {
    match entry {
        Entry::Instance(one) => format!("{}={}", one.name, one.get("state").unwrap()),
        Entry::Value(message, _) => format!("{}={}", message.topic(), String::from_utf8_lossy(message.payload())),
    }
}

fn changes(copy: &mut LocalCopy, now: Instant) -> Vec<String> {
    copy.entries.expire(now);
    let describe = |change| match change {
        ViewChange::Added(entry) => format!("+{}", text(&entry)),
        ViewChange::Updated(entry) => format!("~{}", text(&entry)),
        ViewChange::Removed(entry) => format!("-{}", text(&entry)),
        ViewChange::Complete(is_complete) => is_complete.to_string(),
    };
    std::iter::from_fn(|| copy.next_change()).map(describe).collect()
}

#[test]
fn a_node_that_is_behind_brings_back_no_older_state() {
    let now = Instant::now();
    let version = |lease, version| ViewEvent::Version { lease, version };
    let mut copy = presence();
    apply(&mut copy, [version(1, 5), instance("a", "new"), version(2, 6), instance("b", "new"), COMPLETE], now);
    apply(&mut copy, [left("b", false)], now);
    assert_eq!(changes(&mut copy, now), ["-b=new"]);

    copy.suspend(now);
    apply(&mut copy, [version(1, 3), instance("a", "old"), version(2, 4), instance("b", "old"), COMPLETE], now);
    assert_eq!(changes(&mut copy, now + GRACE), [""; 0]);

    // Another lease of the same client and name takes over, and another client sends no version.
    apply(&mut copy, [version(3, 1), instance("a", "other"), instance("b", "unknown")], now + GRACE);
    assert_eq!(changes(&mut copy, now + GRACE), ["~a=other", "+b=unknown"]);
}

#[test]
fn only_an_instance_that_may_return_has_a_grace() {
    let now = Instant::now();
    let mut copy = presence();
    apply(&mut copy, [instance("a", "1"), instance("b", "1"), instance("c", "1"), COMPLETE], now);

    apply(&mut copy, [left("a", false), left("b", true), left("c", true)], now);
    assert_eq!(changes(&mut copy, now), ["-a=1"]);

    apply(&mut copy, [instance("b", "1")], now + Duration::from_secs(5));
    assert_eq!(changes(&mut copy, now + GRACE), ["-c=1"]);
}

#[test]
fn a_reload_of_presence_reports_only_the_difference() {
    let now = Instant::now();
    let mut copy = presence();
    apply(&mut copy, [instance("a", "1"), instance("b", "1"), instance("c", "1"), COMPLETE, left("c", true)], now);

    copy.suspend(now);
    let later = now + 10 * GRACE;
    assert_eq!(changes(&mut copy, later), ["false"]);

    apply(&mut copy, [instance("a", "1"), instance("b", "2"), instance("d", "1"), COMPLETE], later);
    assert_eq!(changes(&mut copy, later), ["~b=2", "+d=1", "true"]);
    assert_eq!(changes(&mut copy, later + GRACE), ["-c=1"]);
}

#[test]
fn a_node_that_is_behind_takes_no_value_back_and_leaves_the_view_incomplete() {
    let now = Instant::now();
    let mut copy = LocalCopy::new(ViewSource::Retained(">".to_owned()));
    apply(&mut copy, [value("a", 5, 0), value("b", 5, 0), value("c", 5, 0)].concat(), now);
    apply(&mut copy, [COMPLETE], now);

    copy.suspend(now);
    apply(&mut copy, [value("a", 3, 0), value("b", 3, 0)].concat(), now);
    apply(&mut copy, [INCOMPLETE], now);
    assert_eq!(changes(&mut copy, now), ["false"]);

    apply(&mut copy, value("a", 5, 0), now);
    apply(&mut copy, [COMPLETE], now);
    assert_eq!(changes(&mut copy, now), ["-c=5"]);

    apply(&mut copy, value("b", 5, 0), now);
    assert_eq!(changes(&mut copy, now), ["true"]);
}

#[test]
fn a_value_expires_even_without_a_connection() {
    let now = Instant::now();
    let mut copy = LocalCopy::new(ViewSource::Retained(">".to_owned()));
    apply(&mut copy, value("a", 5, 1_000), now);
    apply(&mut copy, [COMPLETE], now);

    copy.suspend(now);
    assert_eq!(changes(&mut copy, now + Duration::from_secs(1)), ["false", "-a=5"]);
}

#[test]
fn parts_that_do_not_make_a_value_are_refused() {
    let now = Instant::now();
    let mut copy = LocalCopy::new(ViewSource::Retained(">".to_owned()));
    let [start, ..] = value("a", 5, 0);

    assert!(copy.apply(ViewEvent::Part(vec![1]), now).is_err());
    copy.apply(start, now).unwrap();
    assert!(copy.apply(ViewEvent::Part(vec![0; 100]), now).is_err());
}

proptest! {
    #[test]
    fn the_changes_lead_to_the_entries_however_rarely_they_are_read(
        steps in prop::collection::vec((0..7_u8, 0..3_u8, 0..2_u8), 1..80),
    ) {
        let mut now = Instant::now();
        let mut copy = presence();
        let mut seen = BTreeMap::new();
        apply(&mut copy, [COMPLETE], now);

        for (step, name, state) in steps.into_iter().chain([(6, 0, 0)]) {
            let name = name.to_string();
            match step {
                0 | 1 => apply(&mut copy, [instance(&name, &state.to_string())], now),
                2 => apply(&mut copy, [left(&name, state == 0)], now),
                3 => copy.suspend(now),
                4 => apply(&mut copy, [COMPLETE], now),
                5 => now += GRACE,
                _ => {
                    for change in changes(&mut copy, now) {
                        let Some((name, state)) = change[1..].split_once('=') else { continue };
                        let before = match &change[..1] {
                            "-" => seen.remove(name),
                            _ => seen.insert(name.to_owned(), state.to_owned()),
                        };
                        prop_assert_eq!(before.is_none(), change.starts_with('+'));
                        prop_assert_eq!(before.as_deref() == Some(state), change.starts_with('-'));
                    }

                    let shown: Vec<_> = copy.entries.iter().map(|(_, entry)| text(entry)).collect();
                    let followed: Vec<_> = seen.iter().map(|(name, state)| format!("{name}={state}")).collect();
                    prop_assert_eq!(shown, followed);
                }
            }
        }
    }
}
