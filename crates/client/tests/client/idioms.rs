//! What a Rust program expects of a library: streams, conversions of errors, and a close that finishes the work of drops.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use sinew_client::streams::{LockLost, ObjectError, ReadEvent, Start, StreamConfig, WatchEvent};
use sinew_client::{AppError, Client, Error, Event, Identity, Pattern, SubscribeError, Subscription};
use sinew_node::Node;

use crate::calls::{config, node};
use crate::soon::soon;
use crate::support::embedded;

#[tokio::test]
async fn a_node_gives_clients_of_its_own_realm() -> Result<(), Box<dyn std::error::Error>> {
    let (_in_memory, client) = embedded(|settings| settings.realm = "shop".to_owned()).await;
    client.flush().await?;

    let dir = tempfile::tempdir()?;
    let mut config = config(&dir);
    config.realm = "shop".to_owned();
    config.listen = Some(vec!["tls://127.0.0.1:0".parse()?]);

    let on_a_port = Node::start_with(config).await?;
    Ok(on_a_port.client().await?.flush().await?)
}

#[tokio::test]
async fn workers_readers_and_watches_are_streams() -> Result<(), Error> {
    let (_dir, node) = node().await;
    let client = node.client().await?;
    client.create_stream(StreamConfig::new("orders", ["orders.a"])).await?;
    let mut worker = client.stream("orders").consumer("billing").messages().await?.map(|order| order.seq()).fuse();
    client.message("orders.a").payload("tea").durable().await?;

    let reader = client.stream("orders").read(Start::First).await?.into_stream();
    let events: Vec<_> = soon("two events", reader.take(2).try_collect()).await?;
    assert!(matches!(events[..], [ReadEvent::Message(_), ReadEvent::CaughtUp]));

    // The worker has to read its consumer again, which takes several polls.
    client.update_stream(StreamConfig::new("orders", ["orders.a", "orders.b"])).await?;
    assert_eq!(soon("the order", worker.next()).await, Some(1));

    let settings = client.bucket("settings").await?;
    settings.put("lamp", "on").await?;
    let mut watch = settings.watch("lamp").await?.into_stream();
    assert!(
        matches!(soon("the value", watch.try_next()).await?, Some(WatchEvent::Entry(entry)) if entry.value == "on")
    );
    assert_eq!(soon("the end of the values", watch.try_next()).await?, Some(WatchEvent::CaughtUp));

    client.close().await?;
    assert!(matches!(soon("the end of the watch", watch.collect::<Vec<_>>()).await[..], [Err(_)]));
    soon("the end of the worker", worker.count()).await;
    Ok(())
}

#[test]
fn the_remaining_errors_convert_and_print() {
    let dir = tempfile::tempdir().expect("makes a directory");
    let identity = Identity::load(&dir.path().join("absent")).expect_err("does not exist");

    assert!(matches!(identity.into(), Error::Identity(_)));
    assert!(matches!(ObjectError::Incomplete("plan".to_owned()).into(), Error::Object(_)));
    assert!(matches!(Pattern::parse("").expect_err("is empty").into(), Error::Name(_)));
    assert_eq!(Error::from(LockLost::Released).to_string(), "the lock is lost: it was released");
    assert_eq!(AppError::new(404, "no such item").to_string(), "application error 404: no such item");
}

#[tokio::test]
async fn closing_waits_for_the_release_of_a_dropped_lock() -> Result<(), Error> {
    let (_dir, node) = node().await;
    let holder = node.client().await?;
    let _still_held = holder.lock("other").await?;

    drop(holder.lock("backup").await?);
    holder.close().await?;

    let next = node.client().await?;
    assert!(next.lock("backup").within(Duration::ZERO).await?.is_some());
    Ok(())
}

async fn member(client: &Client) -> Result<Subscription, SubscribeError> {
    client.subscription("jobs").queue_group("workers").subscribe().await
}

/// Returns a member that has received the numbers from 0 to 99, and has read the first ten.
async fn member_with_backlog(client: &Client) -> Result<Subscription, Error> {
    let mut member = member(client).await?;
    let numbers: Vec<[u8; 1]> = (0..100).map(|number| [number]).collect();
    client.publisher("jobs")?.publish_batch(&numbers).await?;

    assert_eq!(read(&mut member, 10).await, Vec::from_iter(0..10));
    Ok(member)
}

async fn read(member: &mut Subscription, count: usize) -> Vec<u8> {
    let number = |event| match event {
        Event::Message(message) => message.payload()[0],
        other => panic!("{other:?}"),
    };
    soon("the messages", member.take(count).map(number).collect()).await
}

#[tokio::test]
async fn closing_hands_the_unread_messages_of_a_member_to_its_group() -> Result<(), Error> {
    let (node, leaving) = embedded(|_| {}).await;
    let mut first = member_with_backlog(&leaving).await?;
    let mut second = member(&node.client().await?).await?;

    leaving.close().await?;
    assert_eq!(read(&mut second, 90).await, Vec::from_iter(10..100));
    assert_eq!(read(&mut first, 90).await, [0_u8; 0]);
    assert_eq!(first.end_reason(), Some(SubscribeError::Closed));
    Ok(())
}

#[tokio::test]
async fn the_last_member_of_a_group_can_read_its_messages_after_the_close() -> Result<(), Error> {
    let (_node, client) = embedded(|_| {}).await;
    let mut last = member_with_backlog(&client).await?;

    client.close().await?;
    assert_eq!(read(&mut last, 100).await, Vec::from_iter(10..100));
    assert_eq!(last.end_reason(), Some(SubscribeError::Closed));
    Ok(())
}
