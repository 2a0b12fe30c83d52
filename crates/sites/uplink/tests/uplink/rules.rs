use std::time::{Duration, Instant};

use sinew_core::Interval;
use sinew_topic::{Pattern, Topic};
use sinew_uplink::message::{Answer, Ask, FEATURES, Follow, FollowOptions, Hello, Message, decode, encode};
use sinew_uplink::origin::{Source, came_by};
use sinew_uplink::{
    Backlog, Duty, Filters, Liveness, Pipe, Received, Redial, Resume, Setback, Side, Standing, State, Verdict, Wanted,
};
use sinew_wire::PeerId;
use sinew_wire::stream::{
    CopyDirection, CopyInfo, CopyState, Held, History, Lineage, Position, StreamConfig, StreamInfo,
};

fn filters(texts: &[&str]) -> Result<Filters, String> {
    Filters::parse(&texts.iter().map(ToString::to_string).collect::<Vec<_>>())
}

fn pattern(text: &str) -> Pattern {
    Pattern::parse(text).unwrap()
}

fn node(number: u8) -> PeerId {
    PeerId::from_public_key([number; 32])
}

#[test]
fn the_bytes_of_messages_stay_as_they_are() {
    let hello =
        Hello { features: 0, process: 1, resume: Some((2, 300)), send: vec!["a".to_owned()], receive: Vec::new() };
    assert_eq!(encode(&hello, &[])[..], [0, 1, 1, 2, 172, 2, 1, 1, b'a', 0]);
    assert_eq!(encode(&Message::Finish, b"!")[..], [16, b'!']);
    assert_eq!(FEATURES, 0b1110_0000);

    assert_eq!(encode(&Ask::Held(None), &[])[..], [3, 0]);
    assert_eq!(encode(&Ask::Follow(Follow::default(), FollowOptions::default()), &[])[0], 6);
    assert_eq!(encode(&Answer::Unknown, &[])[..], [6]);
    for unused in [0, 1, 5] {
        assert!(decode::<Ask>(&vec![unused; 64].into()).is_err());
    }
}

#[test]
fn filters_keep_their_floors_and_name_their_faults() {
    let all = filters(&[" a.b ", "a.>", "$every.10s.a.engine.>"]).unwrap();
    assert_eq!(all.iter().map(ToString::to_string).collect::<Vec<_>>(), ["a.>", "$every.10s.a.engine.>"]);
    let floors = ["a.engine.*", "a.*", "*.b"].map(|text| all.floor(&pattern(text)).map(Interval::millis));
    assert_eq!(floors, [Some(10_000), Some(0), None]);
    assert!(filters(&["sensors/#"]).unwrap_err().contains("MQTT"));
    assert!(filters(&["$live.>"]).unwrap_err().contains("reserved"));
}

#[test]
fn a_want_is_what_a_subscription_and_a_filter_have_in_common() {
    let (mut wanted, now) = (Wanted::new(&filters(&["a.*.>"]).unwrap()), Instant::now());
    for text in [">", "*.b.c", "a.b", "x.>"] {
        wanted.set(&pattern(text), Some(Interval::ZERO), &[]);
    }
    wanted.set(&pattern("a.>"), None, &["g".into()]);
    let names = |changes: Vec<_>| -> Vec<String> {
        let name = |((pattern, group), _): (sinew_uplink::Want, Option<Interval>)| {
            format!("{pattern}{}", group.unwrap_or_default())
        };
        changes.into_iter().map(name).collect()
    };
    assert_eq!(names(wanted.take(now)), ["a.*.>", "a.*.>g", "a.b.c"]);
    assert_eq!(wanted.behind(&(pattern("a.b.c"), None)), [(pattern("*.b.c"), true)].into());
    [">", "a.>"].iter().for_each(|text| wanted.set(&pattern(text), None, &[]));
    assert_eq!(names(wanted.take(now)), ["a.*.>g"], "only the group ends at once");
    assert_eq!(names(wanted.take(now + Duration::from_secs(60))), ["a.*.>"]);
}

#[test]
fn a_flood_neither_delays_nor_displaces_another_topic() {
    let (mut backlog, now) = (Backlog::default(), Instant::now());
    for (number, topic) in ["flood", "flood", "flood", "flood", "flood", "rare"].into_iter().enumerate() {
        backlog.push(Topic::parse(topic).unwrap(), number, 10, now);
    }
    assert_eq!([backlog.evict(), backlog.pop(now), backlog.pop(now)], [Some(0), Some(1), Some(2)]);
    let late = now + Duration::from_secs(1);
    assert_eq!(std::iter::from_fn(|| backlog.pop(late)).collect::<Vec<_>>(), [3, 5, 4]);
    assert_eq!(backlog.bytes(), 0);
}

#[test]
fn slow_is_not_dead() {
    let start = Instant::now();
    let (mut link, at, trip) =
        (Liveness::new(Side::Leaf, start), |secs| start + Duration::from_secs(secs), Duration::from_secs(2));
    assert_eq!([link.check(None, trip, at(1)), link.check(None, trip, at(27))], [Verdict::Wait(at(27)), Verdict::Ping]);
    for (signs, secs) in [(0, 27), (0, 38), (1, 40), (1, 51)] {
        assert!(matches!(link.check(Some(signs), trip, at(secs)), Verdict::Wait(_)));
    }
    assert_eq!(link.check(Some(1), trip, at(52)), Verdict::Dead(Duration::from_secs(12)));
}

#[test]
fn an_idle_leaf_over_quic_lives_on_acknowledgements_and_notices_when_they_end() {
    let start = Instant::now();
    let (mut link, at) = (Liveness::new(Side::QuicLeaf, start), |secs| start + Duration::from_secs(secs));
    let mut check = |signs: u64, secs| link.check(link.is_waiting().then_some(signs), Duration::ZERO, at(secs));
    for round in 1..=10 {
        let sent = round * 15;
        assert_eq!([check(round, sent - 1), check(round, sent)], [Verdict::Wait(at(sent)), Verdict::KeepAlive]);
        assert!(matches!([check(round, sent), check(round + 1, sent + 1)], [Verdict::Wait(_), Verdict::Wait(_)]));
    }
    assert_eq!(check(11, 165), Verdict::KeepAlive);
    assert!(matches!([check(11, 165), check(11, 169)], [Verdict::Wait(_), Verdict::Wait(_)]));
    assert_eq!(check(11, 170), Verdict::Dead(Duration::from_secs(5)));
}

#[test]
fn a_keep_alive_is_a_sign_of_life_that_gets_no_answer() {
    let (mut leaf, mut hub, now) = (Pipe::default(), Pipe::default(), Instant::now());
    leaf.keep_alive(Duration::ZERO, now);
    let frame = leaf.next_frame(now).expect("is due at once");
    assert_eq!(hub.receive(&frame, now).ok(), Some(Received::Sign));
    assert_eq!([leaf.next_frame(now), hub.next_frame(now + Duration::from_secs(1))], [None, None]);
}

#[test]
fn keep_alives_follow_the_round_trip_of_the_transport_if_it_knows_one() {
    let mut pipe = Pipe::default();
    let after = [50, 600, 0].map(|millis| {
        pipe.keep_alive(Duration::from_millis(millis), Instant::now());
        pipe.round_trip().map(|time| time.as_millis())
    });
    assert_eq!(after, [Some(50), Some(600), Some(600)]);
}

#[test]
fn a_leaf_dials_a_silent_hub_often_and_a_busy_one_ever_less() {
    let pauses = |first: Setback, offline: u64| {
        let (mut redial, setbacks) = (Redial::default(), std::iter::once(first).chain([Setback::Unreachable; 5]));
        Vec::from_iter(setbacks.map(|setback| redial.pause(setback, Duration::from_secs(offline)).as_millis()))
    };
    assert_eq!(pauses(Setback::Unreachable, 60), [100, 200, 400, 800, 1_000, 1_000]);
    assert_eq!(pauses(Setback::Busy, 60), [2_000, 4_000, 8_000, 16_000, 20_000, 20_000]);
    assert_eq!(pauses(Setback::Refused, 600), [20_000, 200, 400, 800, 1_600, 3_200]);
}

#[test]
fn exactly_one_candidate_holds_unless_several_are_connected() {
    let all = [State::Standby, State::Offline, State::Connecting, State::Reconnecting, State::Up];
    for states in (0..125).map(|number| [number % 5, number / 5 % 5, number / 25].map(|at| all[at])) {
        let duty = |own: usize| {
            let others: Vec<_> = (0..3).filter(|at| *at != own).map(|at| (node(at as u8), states[at])).collect();
            states[own].duty(node(own as u8), &others)
        };
        let connected = states.iter().filter(|state| **state == State::Up).count();
        assert_eq!((0..3).filter(|own| duty(*own) == Duty::Hold).count(), connected.max(1), "{states:?}");
    }
    assert_eq!(State::Standby.duty(node(0), &[(node(1), State::Offline)]), Duty::Probe);
    let standing = Standing { state: State::Reconnecting, keys: vec![u64::MAX; sinew_uplink::MAX_DEPTH] };
    assert!(standing.to_string().len() + "uplink=".len() <= 256);
    assert_eq!(standing.to_string().parse(), Ok(standing));
}

#[test]
fn a_message_stops_after_fifteen_links_and_never_returns_by_its_own() {
    let cross = |(peer, instance): &(PeerId, u64)| Some((node(2), Source::of((*peer, *instance), 7)?.instance()));
    let path: Vec<_> = std::iter::successors(Some((node(2), 7)), cross).collect();
    assert_eq!(path.len(), 16);
    assert_eq!([came_by(node(2), path[0]), came_by(node(2), path[1]), came_by(node(3), path[1])], [false, true, false]);
}

#[test]
fn a_copy_without_epochs_continues_after_its_source_was_recreated_or_restored() {
    let mut stream = StreamInfo::new(StreamConfig::new("s", ["s"]));
    (stream.id, stream.first_seq, stream.last_seq) = (9, 11, 100);
    let info = CopyInfo { stream, lineage: Lineage { born: 5, restores: vec![(1, 40), (8, 60)] }, copy: None };
    let mut source = sinew_uplink::Source { info, history: History::default() };

    let after = |born, stream_id, seq| {
        let (Resume { after, is_restart, .. }, _) =
            source.resume_to_hub(&Some(Position { born, stream_id, seq }).into());
        (after, is_restart)
    };
    assert_eq!(after(5, 9, 70), (70, false));
    assert_eq!([after(5, 1, 30), after(5, 1, 50), after(5, 8, 70)], [(30, false), (40, true), (60, true)]);
    assert_eq!([after(4, 9, 70), after(5, 3, 70), after(5, 9, 200)], [(10, true); 3]);
    assert_eq!(source.resume_from_hub(&Held::default(), false).after, 10);

    let position = Some(source.info.at(3));
    source.info.copy = Some(CopyState { direction: CopyDirection::ToHub, position, missed: 0 });
    assert_eq!(source.resume_to_hub(&Held::default()).0.after, 3, "what retention has removed since counts as missed");
}

#[test]
fn a_leaf_that_moves_skips_only_what_it_has_had() {
    let mut overlap = sinew_uplink::Overlap::default();
    assert!(overlap.note(1, "a", 10..12) && overlap.note(1, "a", 15..20));

    assert_eq!(overlap.repeated(1, "b", 12..15), 0);
    assert_eq!(overlap.repeated(2, "a", 15..17), 0);
    assert_eq!(overlap.repeated(1, "a", 15..17), 2);
    assert_eq!(overlap.repeated(1, "a", 17..25), 3);
    assert_eq!(overlap.repeated(1, "a", 25..26), 0);
}
