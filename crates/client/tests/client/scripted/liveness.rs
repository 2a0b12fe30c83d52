//! Silent nodes: the client probes them, tolerates a short silence, then fails over.

use std::time::Duration;

use futures::FutureExt;
use sinew_client::{ConnectionEvent, DisconnectReason, PublishError};
use sinew_wire::{Control, Refusal, Welcome};

use super::peer::{Got, Node, Peer, is_pending, soon};
use super::reconnect::{disconnected, event};

async fn is_asked(peer: &mut Peer) {
    match peer.next_of_all().await {
        Got::Control(Control::PROBE) => {}
        other => panic!("expected the question whether the node is there, got {other:?}"),
    }
}

async fn answer(peer: &mut Peer) {
    peer.send(Control::WatchEnded { request: 0, refusal: None }).await;
}

#[tokio::test]
async fn a_link_that_is_silent_is_given_up_and_one_that_is_idle_kept() {
    let mut node = Node::on_unix().await;
    let welcome = Welcome { keep_alive_ms: 60, idle_timeout_ms: 1_500, ..node.welcome() };
    let (client, mut peer) = node.connected_by(node.builder(), welcome).await;
    let mut events = client.events();
    for _ in 0..10 {
        is_asked(&mut peer).await;
        answer(&mut peer).await;
    }
    // From here on the node says nothing.
    let (reason, _) = disconnected(&mut events).await;
    assert_eq!(reason, DisconnectReason::Silent(Duration::from_millis(1_500)));
    node.accept().await;
}

#[tokio::test]
async fn a_node_that_leaves_something_unanswered_is_left_for_another() {
    let (mut silent, mut other) = (Node::on_unix().await, Node::on_unix().await);
    let builder = silent.builder().server(&other.url);
    let welcome = silent.welcome();
    let (client, mut peer) = silent.connected_by(builder, welcome).await;
    let mut events = client.events();
    client.publish("a", "lost").await.expect("is published");
    peer.next_publish().await;
    is_asked(&mut peer).await;

    // The other node is dialled in parallel, and new publishes wait for it.
    let mut new = other.accept().await;
    assert_eq!(client.publisher("a").expect("is a topic").try_publish("x"), Err(PublishError::Full));
    assert!(client.connection().is_some(), "and the silent one is kept until it is time");
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { client.publish("a", "kept").await }
    });
    let (reason, unconfirmed) = disconnected(&mut events).await;
    assert!(matches!(reason, DisconnectReason::Silent(_)), "{reason}");
    assert_eq!(unconfirmed, 1);
    waiting.await.expect("no panic").expect("is published");
    assert_eq!(new.next_publish().await.messages[0].payload, b"kept");
    let server = event(&mut events, |event| match event {
        ConnectionEvent::Connected { server, .. } => Some(server.to_string()),
        _ => None,
    });
    assert_eq!(server.await, other.url);
    // The silent node finds the link closed when it reads again.
    while !matches!(peer.next_of_all().await, Got::End) {}
}

#[tokio::test]
async fn a_node_that_speaks_again_is_not_left() {
    let (mut slow, mut other) = (Node::on_unix().await, Node::on_unix().await);
    let builder = slow.builder().server(&other.url);
    let welcome = slow.welcome();
    let (client, mut peer) = slow.connected_by(builder, welcome).await;
    let mut events = client.events();
    client.publish("a", "first").await.expect("is published");
    peer.next_publish().await;
    is_asked(&mut peer).await;
    let mut new = other.accept().await;
    answer(&mut peer).await;
    // With a goodbye, if its welcome has arrived.
    while !matches!(new.next().await, Got::End) {}
    soon("room", client.publish("a", "second")).await.expect("is published");
    assert_eq!(peer.next_publish().await.messages[0].payload, b"second");
    assert!(is_pending(events.next()).await, "nothing has happened");
}

#[tokio::test]
async fn a_node_that_was_stopped_may_say_welcome_anew_before_it_answers_on_the_old_link() {
    let mut node = Node::on_unix().await;
    let (client, mut peer) = node.connected().await;
    let mut events = client.events();
    client.publish("a", "first").await.expect("is published");
    peer.next_publish().await;
    is_asked(&mut peer).await;
    let mut new = node.accept().await;
    assert!(is_pending(events.next()).await, "the old link may be fine");
    answer(&mut peer).await;
    // With a goodbye: it is not needed.
    while !matches!(new.next().await, Got::End) {}
    soon("room", client.publish("a", "second")).await.expect("is published");
    assert_eq!(peer.next_publish().await.messages[0].payload, b"second");
    assert!(is_pending(events.next()).await, "nothing has happened");
}

#[tokio::test]
async fn a_link_that_stays_silent_is_left_for_a_new_one_to_the_same_node() {
    let mut node = Node::on_unix().await;
    let (client, mut peer) = node.connected().await;
    let mut events = client.events();
    client.publish("a", "first").await.expect("is published");
    peer.next_publish().await;
    let mut new = node.accept().await;
    let (reason, unconfirmed) = disconnected(&mut events).await;
    assert!(matches!(reason, DisconnectReason::Silent(_)), "{reason}");
    assert_eq!(unconfirmed, 1);
    client.publish("a", "second").await.expect("is published");
    assert_eq!(new.next_publish().await.messages[0].payload, b"second");
}

/// Lets a node fall silent during a durable publish. Returns the silence after which the client left it.
async fn silence_until_failover(with_subscription: bool) -> Duration {
    let (mut silent, mut other) = (Node::on_unix().await, Node::on_unix().await);
    let (client, mut peer) = silent.connected_by(silent.builder().server(&other.url), silent.welcome()).await;
    let mut events = client.events();
    let mut subscriptions = Vec::new();
    if with_subscription {
        subscriptions.push(tokio::join!(client.subscribe("b"), peer.confirm_next()).0.expect("subscribes"));
    }
    tokio::spawn(async move { client.message("a").payload("x").durable().await });
    let mut new = other.accept().await;
    let (DisconnectReason::Silent(silence), 0) = disconnected(&mut events).await else {
        panic!("not a clean failover")
    };
    // The publish is repeated on the new link.
    while !matches!(new.next().await, Got::Stream) {}
    silence
}

#[tokio::test]
async fn a_client_fails_over_early_only_if_that_loses_nothing() {
    let (streams_only, subscriber) = tokio::join!(silence_until_failover(false), silence_until_failover(true));
    let usual = Duration::from_millis(2_250);
    assert!(streams_only < usual && usual <= subscriber, "{streams_only:?}, {subscriber:?}");
}

/// Lets time pass in which no task runs, as in a process that is stopped.
fn freeze() {
    tokio::time::pause();
    let _would_yield = tokio::time::advance(Duration::from_secs(90)).now_or_never();
    tokio::time::resume();
}

#[tokio::test]
async fn a_thawed_client_writes_once_its_node_has_answered_a_new_probe() {
    let mut node = Node::on_unix().await;
    let (client, mut peer) = node.connected().await;
    let publisher = client.publisher("a").expect("is a topic");

    freeze();
    assert_eq!(publisher.try_publish("early"), Err(PublishError::Full));
    let Control::Unwatch { request } = peer.next_control().await else { panic!("expected a probe") };

    // This may have been in the socket since before the freeze.
    answer(&mut peer).await;
    assert!(is_pending(client.publish("a", "early")).await);

    let answered = peer.send(Control::WatchEnded { request, refusal: None });
    let (published, ()) = tokio::join!(soon("room", client.publish("a", "first")), answered);
    published.expect("is published");
    assert_eq!(peer.next_publish().await.messages[0].payload, b"first");
}

#[tokio::test]
async fn the_first_message_and_call_of_a_thawed_client_take_a_new_link_if_the_node_has_closed_the_old_one() {
    for is_session_first in [false, true] {
        let mut node = Node::on_unix().await;
        let (client, peer) = node.connected().await;

        freeze();
        if is_session_first {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let mut sending = Box::pin(async move { tokio::join!(client.publish("a", "first"), client.call("b", "")) });
        assert!((&mut sending).now_or_never().is_none());
        tokio::spawn(sending);
        drop(peer.goodbye(Refusal::Idle(60_000)).await);

        let mut new = node.accept().await;
        let got = [new.next().await, new.next().await];
        assert!(matches!(got, [Got::Publish(_), Got::Call(_)] | [Got::Call(_), Got::Publish(_)]), "{got:?}");
    }
}
