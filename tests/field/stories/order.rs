//! One client changes between the levels of its messages, or subscribes and at once asks for a message.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sinew_client::streams::{ReadEvent, Start, StreamConfig};
use sinew_client::{Client, Event, Policy, Request, Response, SubscriptionBuilder};
use tokio::time::{sleep, timeout};

use crate::kernel::clock::now;
use crate::network::Link;
use crate::plan::{Plan, Store};
use crate::program::Task;
use crate::realm::Realm;
use crate::rules::order::{Answer, check_answer, check_sequence};
use crate::runner::scripted;

const TOPIC: &str = "levels.job";

#[derive(Debug, Clone, Copy)]
enum Level {
    Plain,
    Retained,
    Acked,
    Durable,
}

/// Each story has a process of its own.
static IS_DONE: AtomicBool = AtomicBool::new(false);
static SENT: AtomicU64 = AtomicU64::new(0);
static RECEIVED: Mutex<Vec<u64>> = Mutex::new(Vec::new());
/// What each question has got, and after how long.
static ANSWERS: Mutex<Vec<(Answer, Duration)>> = Mutex::new(Vec::new());

/// The first host has the replica.
fn realm_with_store(hosts: usize) -> Realm {
    let mut plan = Plan { is_idle: true, ..Plan::local(hosts) };
    plan.add_store(Store::default(), [0]);

    let mut realm = Realm::new(plan);
    realm.start_all(0..hosts);
    realm.wait(15);
    run(&mut realm, 0, |client| {
        task(async move { client.create_stream(StreamConfig::new("levels", ["levels.>"])).await.expect("is created") })
    });
    realm
}

fn task(work: impl Future<Output = ()> + Send + 'static) -> BoxFuture<'static, ()> {
    work.map(|()| IS_DONE.store(true, Relaxed)).boxed()
}

/// Runs a [`task`] to its end, and lets the news of it spread.
fn run(realm: &mut Realm, host: usize, task: Task) {
    let deadline = now() + Duration::from_secs(120);
    realm.run_on(host, task);
    while !IS_DONE.swap(false, Relaxed) {
        assert!(now() < deadline, "the task of host{host} does not end");
        realm.run_for(Duration::from_millis(100));
    }
    realm.wait(3);
}

fn number_in(payload: &[u8]) -> u64 {
    u64::from_le_bytes(*payload.first_chunk().expect("starts with its number"))
}

async fn send(client: &Client, level: Level, bytes: usize) {
    let mut payload = vec![0; bytes];
    payload[..8].copy_from_slice(&SENT.fetch_add(1, Relaxed).to_le_bytes());

    let message = client.message(TOPIC).payload(payload);
    match level {
        Level::Plain => message.publish().await.expect("is published"),
        Level::Retained => message.retain().publish().await.expect("is published"),
        Level::Acked => _ = message.acked(Duration::from_secs(10)).await.expect("is confirmed"),
        Level::Durable => _ = message.durable().await.expect("is stored"),
    }
}

/// Each level follows each level.
async fn send_all_pairs(client: Client) {
    let levels = [Level::Plain, Level::Retained, Level::Acked, Level::Durable];
    for (first, second) in levels.into_iter().flat_map(|first| levels.map(|second| (first, second))) {
        send(&client, first, 8).await;
        send(&client, second, 8).await;
    }
}

/// Each level builds up a backlog, which the other must not overtake.
async fn send_bursts(client: Client) {
    for level in [Level::Plain, Level::Durable, Level::Plain, Level::Durable] {
        for _ in 0..16 {
            send(&client, level, 32 << 10).await;
        }
    }
}

async fn listen(subscription: SubscriptionBuilder, pause: Duration) {
    let mut subscription = subscription.subscribe().await.expect("subscribes");
    tokio::spawn(async move {
        while let Some(event) = subscription.next().await {
            let Event::Message(message) = event else { panic!("{event:?}") };
            RECEIVED.lock().push(number_in(message.payload()));
            sleep(pause).await;
        }
    });
}

async fn check_stream(client: Client) {
    let mut reader = client.stream("levels").read_current(Start::First).await.expect("exists");
    let mut numbers = Vec::new();
    while let ReadEvent::Message(message) = reader.next().await.expect("is read") {
        numbers.push(number_in(message.payload()));
    }
    check_sequence("the stream", &numbers, SENT.load(Relaxed));
}

fn check_receivers(mut realm: Realm) {
    realm.wait(10);
    check_sequence("the subscriber", &RECEIVED.lock(), SENT.load(Relaxed));
    run(&mut realm, 0, |client| task(check_stream(client)));
}

#[test]
fn messages_of_all_levels_keep_their_order() {
    scripted(|| {
        let mut realm = realm_with_store(2);
        run(&mut realm, 0, |client| task(listen(client.subscription(TOPIC), Duration::ZERO)));
        run(&mut realm, 1, |client| task(send_all_pairs(client)));
        run(&mut realm, 0, |client| task(send_all_pairs(client)));
        check_receivers(realm);
    });
}

#[test]
fn levels_keep_their_order_on_a_congested_link() {
    scripted(|| {
        let mut realm = realm_with_store(2);
        realm.set_link(1, Link::radio(2_000));
        run(&mut realm, 1, |client| task(listen(client.subscription(TOPIC), Duration::ZERO)));
        run(&mut realm, 0, |client| task(send_bursts(client)));
        check_receivers(realm);
    });
}

#[test]
fn levels_keep_their_order_at_a_subscriber_that_blocks() {
    scripted(|| {
        let mut realm = realm_with_store(2);
        run(&mut realm, 0, |client| {
            let subscription = client.subscription(TOPIC).policy(Policy::Block).buffer(2).window(64 << 10);
            task(listen(subscription, Duration::from_millis(50)))
        });
        run(&mut realm, 0, |client| task(send_bursts(client)));
        check_receivers(realm);
    });
}

#[derive(Debug, Clone, Copy)]
enum Question {
    Call,
    Message,
    Write,
    Job,
}

/// Publishes on the topic that a question names.
async fn answer_questions(client: Client) {
    let answer = async |client: &Client, question: &[u8]| {
        let topic = String::from_utf8_lossy(question);
        client.message(topic).payload("done").publish().await.expect("is published");
    };
    let handler = move |client: Client, request: Request| async move {
        answer(&client, &request.body).await;
        Ok(Response::new(""))
    };

    let serving = client.serve("questions").handler_with(client.clone(), handler).await.expect("is announced");
    let mut messages = client.subscribe("*.question").await.expect("subscribes");
    let mut jobs = client.queue("questions").await.expect("is created").messages().await.expect("works");
    tokio::spawn(async move {
        let _serving = serving;
        loop {
            tokio::select! {
                Some(Event::Message(message)) = messages.next() => answer(&client, message.payload()).await,
                Some(job) = jobs.next() => {
                    answer(&client, job.payload()).await;
                    drop(job.ack());
                }
                else => return,
            }
        }
    });
}

async fn ask(client: &Client, question: Question, is_reachable: bool) {
    let queue = client.queue("questions").await.expect("exists");
    let topic = format!("answers.{}", SENT.fetch_add(1, Relaxed));
    let mut answers = client.subscribe(&topic).await.expect("subscribes");

    let begun = now();
    match question {
        Question::Call => _ = client.call("questions", topic).await.expect("is answered"),
        Question::Message => client.message("live.question").payload(topic).publish().await.expect("is published"),
        Question::Write => _ = client.message("levels.question").payload(topic).durable().await.expect("is stored"),
        Question::Job => _ = queue.push(topic).await.expect("is stored"),
    }

    let answer = match timeout(Duration::from_secs(5), answers.next()).await {
        Ok(Some(Event::Message(_))) => Answer::Message,
        Ok(Some(_)) => Answer::GapNotice,
        _ => Answer::Nothing,
    };
    check_answer(&format!("{question:?}"), answer, is_reachable);
    ANSWERS.lock().push((answer, now() - begun));
}

async fn ask_in_each_way(client: Client) {
    for question in [Question::Call, Question::Message, Question::Write, Question::Job].repeat(5) {
        ask(&client, question, true).await;
    }
}

/// The first host asks, and the second answers.
fn answering(hosts: usize) -> Realm {
    let mut realm = realm_with_store(hosts);
    run(&mut realm, 1, |client| task(answer_questions(client)));
    realm
}

#[test]
fn a_subscription_gets_what_its_client_causes() {
    scripted(|| {
        let mut realm = answering(2);
        run(&mut realm, 0, |client| task(ask_in_each_way(client)));

        // The confirmations now take longer than the wait for all members.
        realm.set_link(1, Link { delay: Duration::from_millis(200), ..Link::CABLE });
        realm.wait(10);
        run(&mut realm, 0, |client| task(ask_in_each_way(client)));
    });
}

#[test]
fn a_silent_bystander_delays_only_the_call_right_after_a_subscription() {
    scripted(|| {
        let mut realm = answering(3);
        realm.freeze(2, true);
        run(&mut realm, 0, |client| {
            task(async move {
                let begun = now();
                let _subscription = client.subscribe("unused").await.expect("subscribes");
                assert!(now() - begun < Duration::from_millis(10), "subscribing waits");
                ask(&client, Question::Call, true).await;

                let begun = now();
                client.call("questions", "unused").await.expect("is answered");
                assert!(now() - begun < Duration::from_millis(10), "the second call waits too");
            })
        });

        let (_, took) = ANSWERS.lock()[0];
        assert!((240..300).contains(&took.as_millis()), "{took:?}");
    });
}

#[test]
fn a_silent_recipient_costs_two_seconds_and_a_gap_notice() {
    scripted(|| {
        let mut realm = answering(2);
        realm.freeze(1, true);
        run(&mut realm, 0, |client| task(async move { ask(&client, Question::Message, false).await }));

        let (answer, took) = ANSWERS.lock()[0];
        assert!(answer == Answer::GapNotice && (1_900..2_200).contains(&took.as_millis()), "{answer:?} after {took:?}");
    });
}
