//! A link that takes less than its publishers send.

use std::time::{Duration, Instant};

use proptest::prelude::*;
use sinew_pubsub::{ForwardConfig, PubSubConfig};
use sinew_wire::Policy;

use super::{rt, tally, wide_open};
use crate::size::size;
use crate::support::mesh::Mesh;
use crate::support::{Client, Options};

fn mesh() -> Mesh {
    let forwarding = ForwardConfig { max_queue_bytes: 1 << 20, ..ForwardConfig::default() };
    Mesh::with(2, &PubSubConfig::default(), &forwarding, 256 << 20)
}

fn frame(publisher: usize, number: u64) -> String {
    format!("{publisher}.{number}.{}", "x".repeat(40_000))
}

fn film(camera: &mut Client, numbers: std::ops::Range<u64>) {
    numbers.for_each(|number| camera.publish("camera", &[&frame(0, number)]));
}

/// Carries a few frames, which have waited for a second.
fn trickle(mesh: &mut Mesh, frames: usize) {
    mesh.now = Instant::now() + Duration::from_secs(1);
    for _ in 0..frames {
        mesh.write(0, 1, 1_000);
    }
    mesh.read(0, 1, usize::MAX);
}

#[tokio::test]
async fn a_flood_neither_delays_nor_evicts_nor_blocks_another_publisher() {
    for policy in [Policy::DropOldest, Policy::Block] {
        let mut mesh = mesh();
        let viewer = mesh.nodes[1].service.client(1);
        viewer.subscribe_with(1, "camera", |spec| spec.policy = policy);
        viewer.subscribe_with(2, "status", |spec| spec.policy = policy);
        let [mut camera, mut one, mut other] = [2, 3, 4].map(|instance| mesh.nodes[0].service.client(instance));
        mesh.join();

        film(&mut camera, 0..10);
        trickle(&mut mesh, 1);
        film(&mut camera, 10..50);
        one.publish("status", &["a"]);
        other.publish("status", &["b"]);
        one.publish("status", &["c"]);
        film(&mut camera, 50..100);

        trickle(&mut mesh, 4);
        assert_eq!(viewer.payloads(2), ["a", "b", "c"], "{policy:?}");
    }
}

#[tokio::test]
async fn the_backlog_is_replaced_only_while_all_subscribers_want_the_latest() {
    let mut mesh = mesh();
    let viewer = mesh.nodes[1].service.client(1);
    viewer.subscribe_with(1, "camera", |spec| spec.policy = Policy::Latest);
    let mut camera = mesh.nodes[0].service.client(2);
    mesh.join();

    film(&mut camera, 0..10);
    trickle(&mut mesh, 1);
    film(&mut camera, 10..20);
    camera.publish_with(
        "camera",
        &["0.20", "0.21", "0.22"],
        Options { keys: vec!["a", "b", "b"], ..Options::default() },
    );
    assert_eq!(mesh.remote(0, 1).stats().queued_messages, 3);

    mesh.settle();
    let (seen, missed) = tally(&viewer, 1);
    assert_eq!(seen["0/camera"], [19, 20, 22]);
    assert_eq!(missed, 20);

    let recorder = mesh.nodes[1].service.client(3);
    recorder.subscribe(1, "camera");
    mesh.join();
    film(&mut camera, 30..40);
    trickle(&mut mesh, 1);
    mesh.settle();
    assert_eq!(tally(&recorder, 1).0["0/camera"], Vec::from_iter(30..40));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(4, 32)))]

    #[test]
    fn each_publisher_keeps_its_order_and_every_loss_is_told(steps in prop::collection::vec(0..4_usize, 0..90)) {
        let runtime = rt();
        let _inside = runtime.enter();
        let mut mesh = mesh();
        let viewer = mesh.nodes[1].service.client(1);
        viewer.subscribe_with(1, "camera", wide_open);
        let mut cameras = [2, 3, 4].map(|instance| mesh.nodes[0].service.client(instance));
        mesh.join();

        let mut sent = 0;
        for step in steps {
            if let Some(camera) = cameras.get_mut(step) {
                camera.publish("camera", &[&frame(step, sent), &frame(step, sent + 1)]);
                sent += 2;
            } else {
                trickle(&mut mesh, 2);
            }
        }

        mesh.settle();
        let (seen, missed) = tally(&viewer, 1);
        prop_assert!(seen.values().all(|numbers| numbers.is_sorted_by(|one, next| one < next)), "{:?}", seen);
        prop_assert_eq!(seen.values().map(Vec::len).sum::<usize>() as u64 + missed, sent);
        prop_assert!(mesh.remote(0, 1).is_idle());
    }
}
