//! Input from faulty or hostile nodes is refused with a reason, is counted, and uses no memory.

use std::time::{Duration, Instant};

use bytes::Bytes;
use ring::signature::{Ed25519KeyPair, KeyPair};
use sinew_wire::{Features, PeerId, TooOld};

use super::Membership;
use super::own::LocalNode;
use crate::packet::{self, Header, Packet, State, SwimId, Update};
use crate::record::{DOMAIN, Draft, MAX_COUNT, UnverifiedRecord, fill_response};
use crate::state::{self, Change};
use crate::wire::{self, Blob, Holds, Message, Page, Request, Response, StateCopy};
use crate::{
    Event, Interest, Key, MAX_MESSAGE, MAX_RECORD, MembershipConfig, NodeInfo, Output, Refused, Signer, Value, tags,
};

/// A real key.
struct Key25519(Ed25519KeyPair);

impl Key25519 {
    fn new(number: u32) -> Self {
        let mut seed = [9; 32];
        seed[..4].copy_from_slice(&number.to_le_bytes());
        Self(Ed25519KeyPair::from_seed_unchecked(&seed).expect("32 bytes are a seed"))
    }

    fn peer(&self) -> PeerId {
        PeerId::from_public_key(self.0.public_key().as_ref().try_into().expect("32 bytes"))
    }
}

impl Signer for Key25519 {
    fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.sign(message).as_ref().try_into().expect("64 bytes")
    }
}

fn info(peer: PeerId, epoch: u64) -> NodeInfo {
    NodeInfo { peer, epoch, data: vec![], mesh: vec![], region: String::new(), features: Features::OURS.0 }
}

#[expect(clippy::disallowed_methods, reason = "time has to begin somewhere")]
fn now() -> Instant {
    Instant::now()
}

fn config() -> MembershipConfig {
    MembershipConfig { max_members: 4, ..MembershipConfig::new("here") }
}

fn node(number: u32, now: Instant) -> Membership {
    let key = Key25519::new(number);
    let peer = key.peer();
    Membership::new(config(), info(peer, 100), Box::new(key), 1, now)
}

/// A record whose fields a test can falsify.
struct Forged<'a> {
    key: &'a Key25519,
    claims: PeerId,
    realm: &'a str,
    epoch: u64,
    seq: u64,
    left: bool,
    lifetime: Duration,
    changes: Vec<Change>,
    region: String,
    features: Features,
}

impl<'a> Forged<'a> {
    fn new(key: &'a Key25519) -> Self {
        Self {
            key,
            claims: key.peer(),
            realm: "here",
            epoch: 100,
            seq: 5,
            left: false,
            lifetime: Duration::from_secs(60),
            changes: Vec::new(),
            region: String::new(),
            features: Features::OURS,
        }
    }

    fn blob(self) -> Blob {
        let info = NodeInfo { region: self.region, features: self.features.0, ..info(self.claims, self.epoch) };
        let version = self.changes.len() as u64;
        let draft = Draft {
            realm: self.realm,
            info: &info,
            seq: self.seq,
            life: 0,
            can_wait: false,
            left: self.left,
            version,
            expires_after: self.lifetime,
            base: 0,
            changes: self.changes,
            digest: None,
        };
        Blob(draft.sign(self.key).signed.clone())
    }
}

fn message(records: Vec<Blob>, swim: Bytes) -> Vec<u8> {
    wire::encode(&Message { summary: 0, holds: Holds::default(), swim: Blob(swim), records })
}

fn with_record(record: Blob) -> Vec<u8> {
    message(vec![record], Bytes::new())
}

fn count(node: &Membership, reason: &str) -> u64 {
    let index = Refused::NAMES.iter().position(|name| *name == reason).expect("a reason");
    node.counters().refused[index]
}

fn drain(node: &mut Membership) -> Vec<Output> {
    std::iter::from_fn(|| node.poll_output()).collect()
}

/// Asserts that the message is refused, counted once, and changes nothing.
fn refuses(reason: &str, forge: impl FnOnce(&Key25519) -> Vec<u8>) {
    let (now, stranger) = (now(), Key25519::new(77));
    let mut node = node(1, now);
    let bytes = forge(&stranger);
    let refused = node.handle_message(stranger.peer(), &bytes, now).expect_err("it is refused");
    assert_eq!(refused.reason(), reason, "{refused}");
    assert!(refused.is_hostile(), "{refused}");
    assert_eq!(count(&node, reason), 1);
    assert_eq!((node.counters().members, node.counters().remembered), (0, 0));
    assert!(!drain(&mut node).iter().any(|output| matches!(output, Output::Event(_))));
}

#[test]
fn another_realm() {
    refuses("realm", |key| with_record(Forged { realm: "elsewhere", ..Forged::new(key) }.blob()));
}

#[test]
fn signed_by_another() {
    refuses("signature", |key| with_record(Forged { claims: Key25519::new(5).peer(), ..Forged::new(key) }.blob()));
}

#[test]
fn a_flipped_bit() {
    refuses("signature", |key| {
        let mut bytes = Forged { region: "north".to_owned(), ..Forged::new(key) }.blob().0.to_vec();
        let at = bytes.windows(5).position(|window| window == b"north").expect("the region");
        bytes[at] ^= 1;
        with_record(Blob(bytes.into()))
    });
}

/// A record with a field of a later release after its last known one.
fn extended(key: &Key25519, field: &[u8]) -> Vec<u8> {
    let known = Forged { region: "north".to_owned(), ..Forged::new(key) }.blob().0;
    let content = [&known[..known.len() - 64], field].concat();
    let signature = key.sign(&[DOMAIN, &content].concat());
    [content, signature.to_vec()].concat()
}

#[test]
fn an_unknown_field_is_skipped_and_passed_on() {
    let (now, later) = (now(), Key25519::new(2));
    let record = Blob(extended(&later, b"a new field").into());
    let mut node = node(1, now);
    node.handle_message(later.peer(), &with_record(record.clone()), now).expect("it is accepted");

    let member = node.member(&later.peer()).expect("it is a member");
    assert_eq!(member.record().info.region, "north");
    assert_eq!(fill_response(std::iter::once(member.record())), [record]);
}

#[test]
fn an_unknown_field_is_signed_and_bounded_too() {
    refuses("signature", |key| {
        let mut bytes = extended(key, b"a new field");
        let last_of_field = bytes.len() - 65;
        bytes[last_of_field] ^= 1;
        with_record(Blob(bytes.into()))
    });
    refuses("too_large", |key| with_record(Blob(extended(key, &[0; MAX_RECORD]).into())));
}

#[test]
fn all_tags_fit_into_the_largest_record() {
    let (now, key) = (now(), Key25519::new(2));
    let realm = "r".repeat(sinew_wire::MAX_REALM);
    let config = MembershipConfig { inline_bytes: MAX_RECORD, can_wait: true, ..MembershipConfig::new(&realm) };

    // Addresses of some length fill each list to its last entry, and those of another length to its last byte.
    for len in 1..=crate::MAX_ADDRESS {
        let (tags, addresses) = (tags::tests::largest(), vec!["a".repeat(len); 100]);
        let (data, region) = (tags.after(addresses.clone()), "r".repeat(crate::MAX_REGION));
        let mut own =
            LocalNode::new(&config, NodeInfo { data, mesh: addresses, region, ..info(key.peer(), 1) }, &key, now);
        for number in 0..10 {
            let service = Key::Service(format!("{number:0208}"));
            own.published.set(service, Some(Value::Service(Default::default())), &config).expect("it has room");
        }
        own.set_digests(true);
        own.sign(&config, &key, now);

        let unverified = UnverifiedRecord::peek(&own.record().signed).expect("it is not too large");
        let read = unverified.check(&realm, &crate::Ed25519).expect("it is valid");
        assert!(read.can_wait && read.digest.is_some() && read.changes.len() == 8);
        assert!(tags::tests::RELEASED.iter().all(|(tag, _)| tag.is_in(&read.info)));
        assert!(len > 40 || read.info.data.len() == tags::tests::RELEASED.len() + 5, "addresses of {len} bytes");
    }
}

#[test]
fn lives_for_ever() {
    refuses("lifetime", |key| with_record(Forged { lifetime: Duration::MAX, ..Forged::new(key) }.blob()));
    refuses("lifetime", |key| with_record(Forged { lifetime: Duration::ZERO, ..Forged::new(key) }.blob()));
}

#[test]
fn numbers_that_could_overflow() {
    refuses("malformed", |key| with_record(Forged { epoch: u64::MAX, ..Forged::new(key) }.blob()));
    refuses("malformed", |key| with_record(Forged { seq: MAX_COUNT + 1, ..Forged::new(key) }.blob()));
}

#[test]
fn too_large() {
    refuses("too_large", |_| vec![1; MAX_MESSAGE + 1]);
    refuses("too_large", |_| with_record(Blob(vec![0; MAX_RECORD + 1].into())));
    refuses("too_large", |key| with_record(Forged { region: "x".repeat(100), ..Forged::new(key) }.blob()));
}

#[test]
fn names_that_are_not_valid() {
    let change = |key, value| Change { version: 1, key, value: Some(value) };
    let interest = |interest| Value::Interest(interest);
    for (key, value) in [
        (Key::Interest("a..b".to_owned()), interest(Interest::default())),
        (Key::Interest("a.>.b".to_owned()), interest(Interest::default())),
        (Key::Interest("x".repeat(513)), interest(Interest::default())),
        (Key::Service("a b".to_owned()), Value::Service(Default::default())),
        (Key::Service("a".to_owned()), interest(Interest::default())),
        (Key::Interest("a".to_owned()), interest(Interest { direct: 1, blocking: 2, groups: vec![] })),
        (Key::Interest("a".to_owned()), interest(Interest { groups: vec![(String::new(), 1)], ..Interest::default() })),
        (
            Key::Interest("a".to_owned()),
            interest(Interest { groups: vec![("g".to_owned(), 1), ("g".to_owned(), 2)], ..Interest::default() }),
        ),
    ] {
        let changes = vec![change(key, value)];
        refuses("key", |signer| with_record(Forged { changes, ..Forged::new(signer) }.blob()));
    }
}

#[test]
fn a_replayed_record_changes_nothing() {
    let (now, peer) = (now(), Key25519::new(2));
    let mut node = node(1, now);
    let old = with_record(Forged { seq: 4, region: "old".to_owned(), ..Forged::new(&peer) }.blob());
    let new = with_record(Forged { seq: 5, region: "new".to_owned(), ..Forged::new(&peer) }.blob());
    node.handle_message(peer.peer(), &old, now).expect("it is news");
    node.handle_message(peer.peer(), &new, now).expect("it is news");
    for _ in 0..10 {
        assert_eq!(node.handle_message(Key25519::new(3).peer(), &old, now), Err(Refused::Replayed));
    }
    assert_eq!(count(&node, "replayed"), 10);
    let member = node.members().next().expect("it is up");
    assert_eq!((member.record().info.region.as_str(), node.members().count()), ("new", 1));
}

fn outdated(key: &Key25519) -> Forged<'_> {
    Forged { features: Features::OURS.without(Features::RELEASE_0_2_0), ..Forged::new(key) }
}

#[test]
fn a_node_that_is_too_old_is_refused_cheaply_until_it_is_upgraded() {
    let (now, old, member) = (now(), Key25519::new(2), Key25519::new(3));
    let mut node = node(1, now);
    node.handle_message(member.peer(), &with_record(Forged::new(&member).blob()), now).expect("a member");
    drain(&mut node);

    let verified = node.counters().verified;
    let record = with_record(outdated(&old).blob());
    for from in [&member, &old].repeat(50) {
        assert_eq!(node.handle_message(from.peer(), &record, now), Err(Refused::TooOld(TooOld)));
        node.introduce(old.peer(), now);
    }
    assert!(matches!(drain(&mut node)[..], [Output::Event(Event::TooOld { is_new: true, .. })]));
    assert_eq!((node.counters().verified - verified, count(&node, "too_old"), node.members().count()), (1, 100, 1));

    node.introduce(old.peer(), now + Duration::from_secs(10));
    assert!(matches!(drain(&mut node)[..], [Output::Event(Event::TooOld { is_new: false, .. })]));

    let upgraded = with_record(Forged { epoch: 101, ..Forged::new(&old) }.blob());
    node.handle_message(old.peer(), &upgraded, now).expect("a member");
    assert_eq!(node.handle_message(member.peer(), &record, now), Err(Refused::Replayed));
    assert_eq!(node.members().count(), 2);
}

#[test]
fn a_member_that_is_downgraded_is_expelled_and_may_still_say_goodbye() {
    let (now, peer) = (now(), Key25519::new(2));
    let mut node = node(1, now);
    node.handle_message(peer.peer(), &with_record(Forged::new(&peer).blob()), now).expect("a member");

    let downgraded = Forged { epoch: 101, ..outdated(&peer) }.blob();
    node.handle_message(peer.peer(), &with_record(downgraded), now).expect_err("too old");
    assert!(node.member(&peer.peer()).is_none() && node.take_departed().is_empty());

    let goodbye = Forged { epoch: 101, seq: 6, left: true, ..outdated(&peer) }.blob();
    node.handle_message(peer.peer(), &with_record(goodbye), now).expect_err("too old");
    assert_eq!(node.take_departed(), [peer.peer()]);
}

#[test]
fn a_hundred_thousand_bogus_records() {
    let (now, peer) = (now(), Key25519::new(2));
    let mut node = node(1, now);
    node.handle_message(peer.peer(), &with_record(Forged::new(&peer).blob()), now).expect("a member");
    drain(&mut node);
    // Validly signed records of nonexistent nodes, then a flood that would be too costly to verify.
    for number in 0..100 {
        let bogus = Key25519::new(1_000 + number);
        let _ = node.handle_message(peer.peer(), &with_record(Forged::new(&bogus).blob()), now);
    }
    let genuine = Forged::new(&Key25519::new(9_999)).blob().0;
    for number in 0..100_000_u32 {
        let mut bytes = genuine.to_vec();
        bytes[..4].copy_from_slice(&number.to_be_bytes());
        assert!(node.handle_message(peer.peer(), &with_record(Blob(bytes.into())), now).is_err());
    }
    let counters = node.counters();
    assert_eq!(counters.members, config().max_members - 1);
    assert!(counters.remembered <= config().max_members);
    assert!(counters.verified < 10, "checked {} signatures though there is no room", counters.verified);
    assert_eq!(count(&node, "too_many_members"), 100_000 + 98);
    assert!(drain(&mut node).len() < 10);
    // A node that connects directly is still admitted.
    let late = Key25519::new(3);
    node.handle_message(late.peer(), &with_record(Forged::new(&late).blob()), now)
        .expect("a connected node replaces one known only from gossip");
    assert!(node.members().any(|member| member.record().peer() == late.peer()));
    assert_eq!(node.counters().members, config().max_members - 1);
}

#[test]
fn one_bad_signature_ends_a_message() {
    let (now, peer) = (now(), Key25519::new(2));
    let mut node = node(1, now);
    let bad = Forged { claims: Key25519::new(5).peer(), ..Forged::new(&peer) };
    let records = std::iter::repeat_n(bad.blob(), 100).collect();
    assert_eq!(node.handle_message(peer.peer(), &message(records, Bytes::new()), now), Err(Refused::Signature));
    assert_eq!(node.counters().verified, 1);
}

fn identity(key: &Key25519) -> SwimId {
    SwimId { peer: key.peer(), epoch: 100, life: 0 }
}

/// A failure detector packet with updates, from one node to another.
fn packet(src: SwimId, dst: SwimId, updates: Vec<Update>) -> Bytes {
    let header = Header { src, src_incarnation: 0, dst, message: packet::Message::Gossip };
    Packet { header, updates }.write()
}

#[test]
fn the_detector_ignores_nodes_without_a_record() {
    let (now, peer) = (now(), Key25519::new(2));
    let mut node = node(1, now);
    let me = identity(&Key25519::new(1));
    node.handle_message(peer.peer(), &with_record(Forged::new(&peer).blob()), now).expect("a member");
    for round in 0..100 {
        let strangers = (0..100).map(|number| {
            let peer = PeerId::from_public_key([number as u8 ^ round; 32]);
            Update { id: SwimId { peer, epoch: u64::MAX, life: u32::MAX }, incarnation: u16::MAX, state: State::Alive }
        });
        let bytes = message(vec![], packet(identity(&peer), me, strangers.collect()));
        node.handle_message(peer.peer(), &bytes, now).expect("not an offence: a record may have been lost");
    }
    assert_eq!((node.counters().members, node.counters().remembered), (1, 0));
    assert_eq!(node.counters().requests, 1, "it asks once who they are");
}

#[test]
fn the_record_of_an_unknown_departed_node_is_requested_once() {
    let (now, peer, gone) = (now(), Key25519::new(2), Key25519::new(3));
    let mut node = node(1, now);
    let me = identity(&Key25519::new(1));
    node.handle_message(peer.peer(), &with_record(Forged::new(&peer).blob()), now).expect("a member");
    let said = Update { id: identity(&gone), incarnation: 0, state: State::Alive };
    let bytes = message(vec![], packet(identity(&peer), me, vec![said]));
    node.handle_message(peer.peer(), &bytes, now).expect("it is news");
    let id = request_to(&mut node, &peer).expect("it asks who that is");
    let goodbye = Forged { left: true, ..Forged::new(&gone) }.blob();
    let answer = wire::encode(&Response::Records { records: vec![goodbye] });
    node.handle_response(peer.peer(), id, Ok(&answer), now).expect("it is in order");
    assert_eq!(request_to(&mut node, &peer), None, "the answer would be the same");
    assert_eq!((node.counters().members, node.counters().remembered), (1, 0));
}

#[test]
fn a_false_sender_is_refused() {
    let (now, peer, other) = (now(), Key25519::new(2), Key25519::new(3));
    let mut node = node(1, now);
    let me = identity(&Key25519::new(1));
    for key in [&peer, &other] {
        node.handle_message(key.peer(), &with_record(Forged::new(key).blob()), now).expect("a member");
    }
    let bytes = message(vec![], packet(identity(&other), me, vec![]));
    assert_eq!(node.handle_message(peer.peer(), &bytes, now), Err(Refused::Impostor));
    let request = wire::encode(&Request::Confirm { record: Forged::new(&other).blob() });
    assert_eq!(node.handle_request(peer.peer(), &request, now), Err(Refused::Impostor));
    assert_eq!(count(&node, "impostor"), 2);
}

#[test]
fn saying_that_a_node_is_down_does_not_keep_it_busy() {
    let (now, peer) = (now(), Key25519::new(2));
    let mut node = node(1, now);
    node.handle_message(peer.peer(), &with_record(Forged::new(&peer).blob()), now).expect("a member");
    for _ in 0..1_000 {
        let me = SwimId { life: node.record().life, ..identity(&Key25519::new(1)) };
        let down = Update { id: me, incarnation: 0, state: State::Down };
        let bytes = message(vec![], packet(identity(&peer), me, vec![down]));
        let _ = node.handle_message(peer.peer(), &bytes, now);
    }
    assert_eq!(node.counters().renewals, 1);
    assert!(node.counters().signed < 5);
}

/// Adds a member whose state must be pulled, and returns the id of the pull request.
fn pulling(node: &mut Membership, peer: &Key25519, version: usize, now: Instant) -> u64 {
    let info = info(peer.peer(), 100);
    let draft = Draft {
        realm: "here",
        info: &info,
        seq: 5,
        life: 0,
        can_wait: false,
        left: false,
        version: version as u64,
        expires_after: Duration::from_secs(60),
        base: version as u64,
        changes: vec![],
        digest: None,
    };
    let record = Blob(draft.sign(peer).signed.clone());
    node.handle_message(peer.peer(), &with_record(record), now).expect("a member");
    request_to(node, peer).expect("a pull")
}

/// The number of the next request to this peer.
fn request_to(node: &mut Membership, peer: &Key25519) -> Option<u64> {
    drain(node).into_iter().find_map(|output| match output {
        Output::Request { id, to, .. } if to == peer.peer() => Some(id),
        _ => None,
    })
}

fn page(changes: Vec<Change>) -> Vec<u8> {
    let upto = changes.last().map_or(0, |change| change.version);
    wire::encode(&Response::Page(Page { epoch: 100, reset: false, version: upto, upto, more: false, changes }))
}

fn pattern(number: usize) -> Change {
    let value = Some(Value::Interest(Interest { direct: 1, ..Interest::default() }));
    Change { version: number as u64 + 1, key: Key::Interest(format!("p.{number}")), value }
}

#[test]
fn announced_changes_are_overdue_until_they_arrive() {
    let start = now();
    let later = start + Duration::from_secs(2);
    let peer = Key25519::new(2);
    let mut node = node(1, start);

    let request = pulling(&mut node, &peer, 1, start);
    assert_eq!(node.overdue(start), []);
    assert_eq!(node.overdue(later), [(peer.peer(), 1)]);

    node.handle_response(peer.peer(), request, Ok(&page(vec![pattern(0)])), later).expect("a page");
    assert_eq!(node.overdue(later + Duration::from_secs(60)), []);
}

#[test]
fn a_page_with_more_than_a_node_may_publish() {
    let (now, peer) = (now(), Key25519::new(2));
    let key = Key25519::new(1);
    let small = MembershipConfig { max_keys: 100, ..config() };
    let mut node = Membership::new(small, info(key.peer(), 100), Box::new(key), 1, now);
    let id = pulling(&mut node, &peer, 1_000, now);
    let changes = (0..1_000).map(pattern).collect();
    let refused = node.handle_response(peer.peer(), id, Ok(&page(changes)), now).expect_err("too many");
    assert_eq!(refused.reason(), "too_much_state");
    assert!(node.counters().entries <= 100);
    assert!(node.counters().entry_bytes < 100 * 200);
}

#[test]
fn pages_out_of_order_or_of_something_else() {
    let (now, peer) = (now(), Key25519::new(2));
    for (changes, reason) in [
        (vec![pattern(3), pattern(2)], "malformed"),
        (vec![Change { key: Key::Interest("a..b".to_owned()), ..pattern(0) }], "key"),
    ] {
        let mut node = node(1, now);
        let id = pulling(&mut node, &peer, 10, now);
        let refused = node.handle_response(peer.peer(), id, Ok(&page(changes)), now).expect_err("it is refused");
        assert_eq!(refused.reason(), reason);
        assert_eq!(node.counters().entries, 0);
    }
    let mut node = node(1, now);
    let id = pulling(&mut node, &peer, 10, now);
    assert_eq!(node.handle_response(peer.peer(), id + 1, Ok(&page(vec![])), now), Err(Refused::Unsolicited));
    let other = Key25519::new(3).peer();
    assert_eq!(node.handle_response(other, id, Ok(&page(vec![])), now), Err(Refused::Unsolicited));
    let held = wire::encode(&Response::Held { epoch: 1, version: u64::MAX });
    assert_eq!(node.handle_response(peer.peer(), id, Ok(&held), now), Err(Refused::Unsolicited));
    assert_eq!(
        node.handle_response(peer.peer(), id, Ok(&page(vec![])), now),
        Err(Refused::Unsolicited),
        "the request has ended"
    );
}

#[test]
fn the_output_queue_is_bounded() {
    let (now, key) = (now(), Key25519::new(1));
    let narrow = MembershipConfig { max_outputs: 50, max_members: 1_000, ..config() };
    let mut node = Membership::new(narrow, info(key.peer(), 100), Box::new(key), 1, now);
    for number in 0..300 {
        let peer = Key25519::new(1_000 + number);
        let _ = node.handle_message(peer.peer(), &with_record(Forged::new(&peer).blob()), now);
    }
    assert!(node.counters().outputs < 60);
    assert!(count(&node, "busy") > 200);
    drain(&mut node);
    let peer = Key25519::new(5);
    node.handle_message(peer.peer(), &with_record(Forged::new(&peer).blob()), now).expect("there is room again");
}

#[test]
fn a_newer_record_of_this_node_raises_its_epoch() {
    let now = now();
    let (mut node, own, peer) = (node(1, now), Key25519::new(1), Key25519::new(2));
    // The node's own record from before its clock was set back.
    let former = Forged { epoch: 5_000, ..Forged::new(&own) }.blob();
    node.handle_message(peer.peer(), &with_record(Forged::new(&peer).blob()), now).expect("a member");
    node.handle_message(peer.peer(), &with_record(former.clone()), now).expect("it is genuine");
    assert_eq!(node.record().info.epoch, 5_001);
    for epoch in 6_000..6_100 {
        let again = Forged { epoch, ..Forged::new(&own) }.blob();
        node.handle_message(peer.peer(), &with_record(again), now).expect("it is genuine");
    }
    assert_eq!(node.record().info.epoch, 5_001, "once a second at most");
}

#[test]
fn down_and_up_again_are_events() {
    let (now, peer) = (now(), Key25519::new(2));
    let mut node = node(1, now);
    node.handle_message(peer.peer(), &with_record(Forged::new(&peer).blob()), now).expect("a member");
    let restarted = Forged { epoch: 101, seq: 1, ..Forged::new(&peer) }.blob();
    node.handle_message(peer.peer(), &with_record(restarted), now).expect("it is news");
    let told: Vec<_> = drain(&mut node)
        .into_iter()
        .filter_map(|output| match output {
            Output::Event(Event::Up(record)) => Some(format!("up {}", record.info.epoch)),
            Output::Event(Event::Down { reason, .. }) => Some(format!("{reason:?}")),
            _ => None,
        })
        .collect();
    assert_eq!(told, ["up 100", "Restarted", "up 101"]);
}

#[test]
fn a_copy_counts_only_if_its_origin_has_signed_its_digest() {
    let now = now();
    let origin = Key25519::new(2);
    let neighbour = Key25519::new(3).peer();
    let entries = |number| {
        let Change { key, value, .. } = pattern(number);
        state::encode(value.iter().map(|value| (&key, value)))
    };

    let draft = Draft {
        realm: "here",
        info: &info(origin.peer(), 100),
        seq: 5,
        life: 0,
        can_wait: false,
        left: false,
        version: 1,
        expires_after: Duration::from_secs(60),
        base: 1,
        changes: vec![],
        digest: Some(state::digest(&entries(0))),
    };
    let record = Blob(draft.sign(&origin).signed.clone());

    let mut node = node(1, now);
    for (number, outcome, held) in [(1, Err(Refused::Signature), 0), (0, Ok(()), 1)] {
        let copy = StateCopy { peer: origin.peer(), record: record.clone(), entries: Blob(entries(number).into()) };
        assert_eq!(node.on_copies(neighbour, &[origin.peer()], &[copy], now), outcome);
        assert_eq!(node.counters().entries, held);
    }
}

#[test]
fn a_node_is_learning_until_a_member_has_answered_its_comparison() {
    let comparison = |node: &mut Membership| {
        drain(node).into_iter().find_map(|output| match output {
            Output::Request { id, body, .. } => Some((id, body)),
            _ => None,
        })
    };
    let now = now();
    let [mut joiner, mut member] = [1, 2].map(|number| node(number, now));
    let [joiner_id, member_id] = [1, 2].map(|number| Key25519::new(number).peer());
    joiner.introduce(member_id, now);
    member.introduce(joiner_id, now);

    // The member's request arrives, and the joiner's is lost.
    let (lost, _) = comparison(&mut joiner).expect("it asks");
    joiner.handle_request(member_id, &comparison(&mut member).expect("it asks").1, now).expect("it is valid");
    joiner.handle_response(member_id, lost, Err(()), now).expect("it is expected");
    assert!(joiner.counters().members == 1 && joiner.is_learning());

    let later = now + Duration::from_secs(1);
    joiner.handle_timeout(later);
    let (id, body) = comparison(&mut joiner).expect("it asks again");
    let answer = member.handle_request(joiner_id, &body, later).expect("it is valid");
    joiner.handle_response(member_id, id, Ok(&answer), later).expect("it is valid");
    assert!(!joiner.is_learning());
}
