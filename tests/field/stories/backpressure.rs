//! One client publishes to a slow subscriber with the policy `block` on another node, and to other subscribers there.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use sinew_client::{Client, Event, Policy, SubscriptionBuilder};
use tokio::time::sleep;

use crate::plan::Plan;
use crate::program::Task;
use crate::realm::Realm;
use crate::runner::scripted;

const FRAMES: u64 = 600;
const FRAME_BYTES: usize = 16 << 10;
const TICK: Duration = Duration::from_millis(20);

/// Each story has a process of its own.
static PUBLISHED: AtomicU64 = AtomicU64::new(0);
static FRAMES_SENT: AtomicU64 = AtomicU64::new(0);
static FRAMES_READ: AtomicU64 = AtomicU64::new(0);
static TICKS_READ: AtomicU64 = AtomicU64::new(0);
static ALL_READ: AtomicU64 = AtomicU64::new(0);

/// Each message begins with its number among all messages of the client.
async fn send(client: &Client, topic: &str, bytes: usize) {
    let mut payload = vec![0; bytes];
    let publisher = client.publisher(topic).expect("is valid");
    loop {
        payload[..8].copy_from_slice(&PUBLISHED.load(Relaxed).to_le_bytes());
        if publisher.try_publish(&payload).is_ok() {
            PUBLISHED.fetch_add(1, Relaxed);
            return;
        }
        sleep(Duration::from_millis(5)).await;
    }
}

fn publish(client: Client) -> BoxFuture<'static, ()> {
    let frames = async move |client: Client| {
        for _ in 0..FRAMES {
            send(&client, "robot.frame", FRAME_BYTES).await;
            FRAMES_SENT.fetch_add(1, Relaxed);
        }
    };
    tokio::spawn(frames(client.clone()));

    let ticks = async move {
        while FRAMES_READ.load(Relaxed) < FRAMES {
            send(&client, "robot.tick", 8).await;
            sleep(TICK).await;
        }
    };
    ticks.boxed()
}

fn read(subscription: SubscriptionBuilder, pause: Duration, count: &'static AtomicU64) {
    tokio::spawn(async move {
        let mut subscription = subscription.subscribe().await.expect("subscribes");
        let mut last = None;
        while let Some(event) = subscription.next().await {
            let Event::Message(message) = event else { panic!("{event:?}") };
            let number = message.payload().first_chunk().copied().map(u64::from_le_bytes);
            assert!(std::mem::replace(&mut last, number) < number, "{number:?} is out of order");

            count.fetch_add(1, Relaxed);
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
    });
}

fn subscribe(client: &Client, in_group: fn(SubscriptionBuilder) -> SubscriptionBuilder) -> BoxFuture<'static, ()> {
    let blocking = |topic| in_group(client.subscription(topic)).policy(Policy::Block).buffer(4).window(64 << 10);
    read(blocking("robot.frame"), 2 * TICK, &FRAMES_READ);
    read(blocking("robot.tick"), Duration::ZERO, &TICKS_READ);
    read(client.subscription("robot.>"), Duration::ZERO, &ALL_READ);
    async {}.boxed()
}

fn only_the_frames_wait(readers: Task, readers_host: usize) {
    let mut realm = Realm::running(Plan { has_light_traffic: true, ..Plan::local(2) });
    realm.run_on(readers_host, readers);
    realm.wait(2);
    realm.run_on(0, publish);
    realm.wait(1);

    for _ in 0..8 {
        let before = TICKS_READ.load(Relaxed);
        realm.wait(1);
        assert!(TICKS_READ.load(Relaxed) - before >= 40, "{before} ticks, and then {TICKS_READ:?}");
        assert!(FRAMES_SENT.load(Relaxed) < FRAMES, "the frames were not slowed down");
    }

    realm.wait(25);
    assert_eq!((FRAMES_READ.load(Relaxed), ALL_READ.load(Relaxed)), (FRAMES, PUBLISHED.load(Relaxed)));
    assert_eq!(FRAMES + TICKS_READ.load(Relaxed), PUBLISHED.load(Relaxed));
}

#[test]
fn a_slow_subscriber_on_another_node_holds_up_only_its_own_messages() {
    scripted(|| only_the_frames_wait(|client| subscribe(&client, |plain| plain), 1));
}

#[test]
fn a_slow_queue_group_on_another_node_holds_up_only_its_own_messages() {
    scripted(|| only_the_frames_wait(|client| subscribe(&client, |plain| plain.queue_group("workers")), 1));
}

#[test]
fn a_slow_queue_group_on_the_same_node_holds_up_only_its_own_messages() {
    scripted(|| only_the_frames_wait(|client| subscribe(&client, |plain| plain.queue_group("workers")), 0));
}
