//! Priorities, pieces and the backlog on a thin link.

use std::time::{Duration, Instant};

use bytes::BytesMut;
use proptest::prelude::*;
use sinew_connection::Capacity;
use sinew_observe::DropReason;
use sinew_pubsub::Priority::{self, High, Low, Normal};
use sinew_pubsub::{ForwardConfig, PubSubConfig};
use sinew_wire::piece::PieceHeader;
use sinew_wire::{Control, HEADER_LEN, Policy};

use super::{rt, tally, wide_open};
use crate::size::size;
use crate::support::mesh::Mesh;
use crate::support::{Client, Options, Seen};

const PIECE: usize = 4_000;
const LARGE: usize = 100_000;

/// A robot on node 0, and a viewer of all topics on node 1.
fn radio(policy: Policy) -> (Mesh, Client, Client) {
    let forwarding = ForwardConfig { max_queue_bytes: 1 << 20, ..ForwardConfig::default() };
    let mut mesh = Mesh::with(2, &PubSubConfig::default(), &forwarding, 256 << 20);
    mesh.capacity = Some(Capacity { piece: PIECE, bytes_per_second: 400e3, wait: 0.05 });

    let robot = mesh.nodes[0].service.client(2);
    let viewer = mesh.nodes[1].service.client(1);
    viewer.subscribe_with(1, "*", |spec| {
        wide_open(spec);
        spec.policy = policy;
    });
    mesh.join();
    (mesh, robot, viewer)
}

fn payload(number: usize, bytes: usize) -> String {
    format!("0.{number}.{}", "abcdefg".repeat(bytes / 7))
}

fn send(client: &mut Client, topic: &str, number: usize, bytes: usize, priority: Priority) {
    client.publish_with(topic, &[&payload(number, bytes)], Options { priority, ..Options::default() });
}

/// Carries about a piece for each of `writes`.
fn carry(mesh: &mut Mesh, writes: usize) {
    for _ in 0..writes {
        mesh.write(0, 1, PIECE);
    }
    mesh.read(0, 1, usize::MAX);
}

fn number(payload: &str) -> usize {
    payload.split('.').nth(1).and_then(|text| text.parse().ok()).expect("has a number")
}

fn numbers(viewer: &Client) -> Vec<usize> {
    viewer.payloads(1).iter().map(|payload| number(payload)).collect()
}

#[tokio::test]
async fn higher_classes_and_other_publishers_pass_between_pieces() {
    let (mut mesh, mut robot, viewer) = radio(Policy::DropOldest);
    send(&mut robot, "camera", 0, LARGE, Normal);
    carry(&mut mesh, 2);

    send(&mut robot, "pose", 1, 0, Normal);
    send(&mut mesh.nodes[0].service.client(3), "pose", 2, 0, Normal);
    send(&mut robot, "stop", 3, 0, High);
    send(&mut robot, "log", 4, 0, Low);
    carry(&mut mesh, 2);
    assert_eq!(numbers(&viewer), [3, 2]);

    mesh.settle();
    assert_eq!(numbers(&viewer), [4, 0, 1]);
}

#[tokio::test]
async fn a_lower_class_is_dropped_first_but_keeps_a_share() {
    let (mut mesh, mut robot, viewer) = radio(Policy::DropOldest);
    (0..200).for_each(|number| send(&mut robot, "high", number, 3_000, High));
    (0..400).for_each(|number| send(&mut robot, "low", number, 3_000, Low));
    carry(&mut mesh, 1);
    assert_eq!(numbers(&viewer), [0, 1]);

    (200..800).for_each(|number| send(&mut robot, "high", number, 3_000, High));
    carry(&mut mesh, 80);
    let (seen, _) = tally(&viewer, 1);
    assert!((9..=11).contains(&seen["0/low"].len()), "{seen:?}");
}

#[tokio::test]
async fn a_started_message_is_neither_replaced_nor_evicted() {
    for policy in [Policy::Latest, Policy::DropOldest] {
        let (mut mesh, mut robot, viewer) = radio(policy);
        for number in 0..30 {
            send(&mut robot, "camera", number, LARGE, Low);
            carry(&mut mesh, 1);
        }
        assert_eq!(numbers(&viewer), [0], "{policy:?}");
    }
}

#[tokio::test]
async fn an_abandoned_message_is_reported_once_and_frees_its_memory() {
    for expires in [true, false] {
        let (mut mesh, mut robot, viewer) = radio(Policy::DropOldest);
        let options = Options { ttl: Some(Duration::from_secs(100)), ..Options::default() };
        robot.publish_with("camera", &[&payload(0, LARGE)], options);
        carry(&mut mesh, 3);
        assert!(mesh.nodes[1].service.budget.used() > LARGE);

        if expires {
            mesh.now += Duration::from_secs(200);
        } else {
            mesh.away(0, 1);
            mesh.back(0, 1);
        }
        mesh.join();
        assert_eq!(tally(&viewer, 1), ([].into(), 1));
        assert!(mesh.nodes[1].service.budget.used() < LARGE / 2);
    }
}

#[tokio::test]
async fn a_message_without_memory_for_its_pieces_is_reported() {
    let (mut mesh, mut robot, viewer) = radio(Policy::DropOldest);
    let budget = &mesh.nodes[1].service.budget;
    let taken = budget.try_reserve(budget.free() - LARGE / 2);
    send(&mut robot, "camera", 0, LARGE, Normal);
    carry(&mut mesh, 1);
    drop(taken);

    mesh.settle();
    assert_eq!(tally(&viewer, 1), ([].into(), 1));
    assert_eq!(mesh.nodes[1].service.dropped(DropReason::QueueMemory), 1);
}

#[tokio::test]
async fn a_node_that_has_lost_the_pieces_gets_them_again() {
    let (mut mesh, mut robot, viewer) = radio(Policy::DropOldest);
    send(&mut robot, "camera", 0, LARGE, Normal);
    carry(&mut mesh, 3);

    mesh.disconnect(0, 1);
    mesh.meet(1, 0);
    mesh.join();
    assert_eq!(viewer.payloads(1), [payload(0, LARGE)]);
}

#[tokio::test]
async fn more_publishers_than_slots_do_not_block_the_link() {
    let (mut mesh, _, viewer) = radio(Policy::DropOldest);
    for number in 0..80 {
        send(&mut mesh.nodes[0].service.client(10 + number as u64), "camera", number, 3 * PIECE, Normal);
    }
    while mesh.write(0, 1, 1) {
        assert!(mesh.bytes_on_the_way(0, 1) < 2 * PIECE);
        mesh.read(0, 1, usize::MAX);
    }
    assert_eq!(numbers(&viewer).len(), 80);
}

#[tokio::test]
async fn a_piece_must_continue_its_run() {
    let (mut mesh, ..) = radio(Policy::DropOldest);
    for (total, offset, is_valid) in [(9, 1, false), (9, 0, true), (9, 2, false), (8, 1, false), (9, 1, true)] {
        let mut frame = BytesMut::new();
        PieceHeader { slot: 0, total, offset }.encode(1, &mut frame);
        frame.extend_from_slice(b"x");
        assert_eq!(mesh.inbound(1, 0).piece(&frame[HEADER_LEN..], Instant::now()).is_ok(), is_valid);
    }
}

#[tokio::test]
async fn an_overloaded_link_carries_the_messages_that_can_arrive_in_time() {
    let (mut mesh, mut robot, _viewer) = radio(Policy::DropOldest);
    for number in 0..100 {
        mesh.now += Duration::from_millis(100);
        let options = Options { ttl: Some(Duration::from_secs(1)), ..Options::default() };
        robot.publish_at("camera", &[&payload(number, LARGE)], options, mesh.now);
        carry(&mut mesh, 10);
    }

    // The link has room for 40.
    assert!(mesh.remote(0, 1).stats().forwarded >= 35);
}

#[tokio::test]
async fn a_backlog_is_explained_and_ends_with_its_last_subscriber() {
    let (mut mesh, mut robot, viewer) = radio(Policy::DropOldest);
    let first = viewer.subscribe(2, "camera.front");
    mesh.join();
    (0..9).for_each(|number| send(&mut robot, "camera.front", number, LARGE, Normal));
    send(&mut robot, "pose", 9, 0, Normal);
    carry(&mut mesh, 1);

    let later = Instant::now() + Duration::from_secs(5);
    assert_eq!(mesh.inbound(0, 1).review_backlog(later).expect("warns").topic, "camera.front");

    let second = viewer.subscribe(3, "camera.*");
    for (subscription, queued) in [(first, 10), (second, 1)] {
        mesh.nodes[1].service.hub.unsubscribe(&subscription);
        mesh.share_interest();
        assert_eq!(mesh.inbound(0, 1).review_backlog(later), None);
        assert_eq!(mesh.remote(0, 1).stats().queued_messages, queued);
    }

    carry(&mut mesh, 1);
    assert_eq!(numbers(&viewer), [9]);
    assert_eq!(mesh.nodes[0].service.dropped(DropReason::SubscriberGone), 9);
    assert!(mesh.nodes[1].service.budget.used() < LARGE / 2);
}

#[derive(Debug, Clone, Copy)]
struct Message {
    publisher: usize,
    topic: &'static str,
    priority: Priority,
    bytes: usize,
    pack: bool,
}

#[derive(Debug, Clone)]
enum Step {
    Publish(Message),
    Write(usize),
    Read(usize),
    Relink,
    Away,
}

fn step() -> impl Strategy<Value = Step> {
    let topic = prop::sample::select(&["a", "b", "c"][..]);
    let priority = prop::sample::select(&[Low, Normal, High][..]);
    let bytes = prop::sample::select(&[0, 900, 9_000, 2 * LARGE][..]);
    let message = (0..2_usize, topic, priority, bytes, prop::bool::weighted(0.1))
        .prop_map(|(publisher, topic, priority, bytes, pack)| Message { publisher, topic, priority, bytes, pack });
    prop_oneof![
        40 => message.prop_map(Step::Publish),
        15 => (1..30_usize).prop_map(Step::Write),
        15 => (1..30_usize).prop_map(Step::Read),
        5 => Just(Step::Relink),
        1 => Just(Step::Away),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(24, 256)))]

    #[test]
    fn topics_and_classes_keep_their_order_and_every_loss_is_told(
        steps in prop::collection::vec(step(), 0..80),
        policy in prop::sample::select(&[Policy::DropOldest, Policy::Latest][..]),
        piece in prop::sample::select(&[500, PIECE][..]),
    ) {
        let runtime = rt();
        let _inside = runtime.enter();
        let (mut mesh, robot, viewer) = radio(policy);
        mesh.capacity = mesh.capacity.map(|capacity| Capacity { piece, ..capacity });
        let mut robots = [robot, mesh.nodes[0].service.client(3)];

        let mut sent = Vec::new();
        let mut seen = Vec::new();
        for step in steps {
            match step {
                Step::Publish(message @ Message { publisher, topic, priority, bytes, pack }) => {
                    let options = Options { priority, pack, ..Options::default() };
                    robots[publisher].publish_with(topic, &[&payload(sent.len(), bytes)], options);
                    sent.push(message);
                }
                Step::Write(frames) => (0..frames).for_each(|_| _ = mesh.write(0, 1, 1)),
                Step::Read(frames) => mesh.read(0, 1, frames),
                Step::Relink => mesh.connect(0, 1),
                Step::Away => {
                    mesh.away(0, 1);
                    mesh.back(0, 1);
                    mesh.connect(0, 1);
                }
            }
            seen.extend(viewer.read());
        }
        mesh.settle();
        seen.extend(viewer.read());

        let mut arrived: Vec<usize> = Vec::new();
        let mut told = 0;
        for event in seen {
            match event {
                Seen::Message { payload: got, .. } => {
                    let number = number(&got);
                    let own = sent[number];
                    prop_assert!(got == payload(number, own.bytes));

                    // With `latest`, a message takes the place of an earlier one in its class.
                    let is_ordered = |other: Message| {
                        other.publisher == own.publisher
                            && (other.topic == own.topic || (other.priority == own.priority && policy != Policy::Latest))
                    };
                    prop_assert!(arrived.iter().all(|before| *before < number || !is_ordered(sent[*before])));
                    arrived.push(number);
                }
                Seen::Control(Control::Lagged { missed, .. }) => told += missed as usize,
                Seen::Control(_) => {}
            }
        }

        prop_assert_eq!(arrived.len() + told, sent.len());
        prop_assert!(mesh.remote(0, 1).is_idle());
        prop_assert!(mesh.nodes[1].service.budget.used() < LARGE);
    }
}
