//! Dropped clients, and runtimes that shut down before their clients.

use std::time::Duration;

use sinew_client::{Client, FlushError, PublishError, Refusal};

use super::peer::{Got, Node, is_pending, soon};

#[tokio::test]
async fn a_client_that_is_dropped_still_sends_what_it_has_accepted() {
    for address in ["quic://127.0.0.1:0", "tls://127.0.0.1:0", "memory://dropped"] {
        let mut node = Node::on(address).await;
        let (client, mut peer) = node.connected().await;
        for number in 0..100_u8 {
            client.publish(format!("a.{number}"), [number]).await.expect("is published");
        }
        drop(client);
        assert_eq!(peer.next_numbers(100).await, Vec::from_iter(0..100));
        assert_eq!(peer.expect_goodbye().await, Refusal::Closed);
        peer.expect_end().await;
    }
}

#[tokio::test]
async fn a_subscription_that_is_dropped_last_is_ended_first() {
    let mut node = Node::on_unix().await;
    let (client, mut peer) = node.connected().await;
    let (subscribed, asked) = tokio::join!(client.subscribe("a"), peer.confirm_next());
    drop(client);
    drop(subscribed.expect("is subscribed"));
    match peer.next().await {
        Got::Control(sinew_wire::Control::Unsubscribe { subscription }) => assert_eq!(subscription, asked.subscription),
        other => panic!("expected an unsubscribe, got {other:?}"),
    }
    assert_eq!(peer.expect_goodbye().await, Refusal::Closed);
}

#[tokio::test]
async fn a_node_that_takes_nothing_does_not_keep_a_dropped_client() {
    let mut node = Node::on_unix().await;
    let builder = node.builder().close_timeout(Duration::from_millis(50));
    let welcome = node.welcome();
    let (client, peer) = node.connected_by(builder, welcome).await;
    let mut events = client.events();
    // More than the socket holds.
    let publisher = client.publisher("a").expect("is a topic");
    while !is_pending(publisher.publish([0; 64 << 10])).await {}
    drop((client, publisher));
    soon("the end", async { while events.next().await.is_some() {} }).await;
    drop(peer);
}

/// The runtime of a client ends before any of its tasks has run.
#[tokio::test]
async fn a_client_whose_runtime_has_ended_is_closed() {
    let mut node = Node::on_unix().await;
    let builder = node.builder();
    let connecting = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(builder.connect()).expect("connects")
    });
    let _peer = node.accept().await;
    let client: Client = tokio::task::spawn_blocking(|| connecting.join()).await.expect("no panic").expect("no panic");
    assert_eq!(soon("publish", client.publish("a", "x")).await, Err(PublishError::Closed));
    assert_eq!(soon("flush", client.flush()).await, Err(FlushError::Closed));
    assert!(soon("a call", client.call("a", "x")).await.is_err());
    assert_eq!(soon("close", client.close()).await, Err(FlushError::Closed));
}

/// As in a program whose `main` publishes and returns.
#[tokio::test]
async fn what_was_published_leaves_before_the_runtime_ends() {
    for address in ["quic://127.0.0.1:0", "tls://127.0.0.1:0"] {
        let mut node = Node::on(address).await;
        for round in 0..20 {
            let builder = node.builder();
            let program = std::thread::spawn(move || {
                let threads = if round % 2 == 0 {
                    tokio::runtime::Builder::new_multi_thread()
                } else {
                    tokio::runtime::Builder::new_current_thread()
                };
                let runtime = { threads }.enable_all().build().expect("a runtime");
                runtime.block_on(async {
                    let client = builder.connect().await.expect("connects");
                    for number in 0..20_u8 {
                        client.publish(format!("a.{number}"), [number]).await.expect("is published");
                    }
                });
            });
            let mut peer = node.accept().await;
            assert_eq!(peer.next_numbers(20).await, Vec::from_iter(0..20), "{address}, round {round}");
            assert_eq!(peer.expect_goodbye().await, Refusal::Closed);
            tokio::task::spawn_blocking(|| program.join()).await.expect("no panic").expect("no panic");
        }
    }
}
