//! Peers that vanish.

use std::time::{Duration, Instant};

use crate::common::{config, node, start, until};
use sinew_link::Identity;
use sinew_overlay::OverlayConfig;
use tokio::runtime::{Builder, Runtime};

fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

/// A peer whose process is killed says no goodbye. Here its runtime is dropped: sockets close, and no packet leaves. That it does
/// not answer is found out above the overlay.
#[tokio::test]
async fn the_connections_of_a_peer_that_is_taken_for_gone_close() {
    for transport in ["quic-v1", "tcp"] {
        let mut first = node(&[]).await;
        let bootstrap = first.addresses().into_iter().filter(|address| address.contains(transport)).collect();
        let doomed = runtime();
        let config = OverlayConfig { bootstrap, listen: Vec::new(), ..config() };
        let second = doomed.spawn(async move { start(&Identity::generate(), config).await }).await.unwrap();
        let id = second.id();
        first.connected(id).await;
        doomed.shutdown_background();
        let overlay = first.overlay.clone();
        // It stays connected while it may just be busy.
        let insisting = async {
            loop {
                overlay.disconnect(id);
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            () = insisting => {}
            _ = first.disconnected(id) => {}
        }
        drop(second);
    }
}

/// A task that outlived its peer would keep its stream, and with it all the state of the connection.
#[tokio::test]
async fn no_task_outlives_a_peer() {
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let first = node(&[]).await;
    let before = tasks();

    for transport in ["quic-v1", "tcp"] {
        let mut second = node(&first.bare(transport)).await;
        second.connected(first.id()).await;
        first.overlay.send(second.id(), "hello".into()).unwrap();
        second.message().await;
        second.overlay.shutdown().await;
    }

    until("the tasks of the peers have ended", || tasks() <= before).await;
}

/// Connections that nothing uses close, and both sides agree on it.
#[tokio::test]
async fn idle_connections_close() {
    let idle = || OverlayConfig { idle_timeout: Duration::from_millis(500), ..config() };
    let (mut first, mut second) =
        (start(&Identity::generate(), idle()).await, start(&Identity::generate(), idle()).await);
    first.overlay.add_addresses(second.id(), &second.addresses());
    first.overlay.send(second.id(), "hello".into()).unwrap();
    first.connected(second.id()).await;
    second.message().await;
    first.disconnected(second.id()).await;
    second.disconnected(first.id()).await;
    let closed = first.overlay.status().counters.closed_idle + second.overlay.status().counters.closed_idle;
    assert!(closed >= 1);
    // It is dialled again when it is needed.
    first.overlay.send(second.id(), "again".into()).unwrap();
    assert_eq!(second.message().await.1.as_ref(), b"again");
}

/// A quickly restarted peer leaves stale connections behind. Messages must use the connection to its new process.
#[tokio::test]
async fn a_peer_that_is_killed_and_back_is_spoken_to_at_once() {
    let mut first = node(&[]).await;
    let identity = Identity::generate();
    let again = || OverlayConfig { bootstrap: first.addresses(), ..config() };
    let (doomed, before, former) = (runtime(), again(), identity.clone());
    let second = doomed.spawn(async move { start(&former, before).await }).await.unwrap();
    let (id, config) = (second.id(), again());
    first.connected(id).await;
    first.overlay.send(id, "opens the stream of messages".into()).unwrap();
    doomed.shutdown_background();

    let mut second = start(&identity, config).await;
    second.connected(first.id()).await;
    let back = Instant::now();
    while let Err(_lost) = tokio::time::timeout(Duration::from_millis(100), async {
        first.overlay.send(id, "are you back?".into()).unwrap();
        second.message().await
    })
    .await
    {
        assert!(back.elapsed() < Duration::from_secs(3), "messages go to the former process");
    }
    drop(first);
}

#[derive(Debug)]
struct Nobody;

impl sinew_overlay::PeerFilter for Nobody {
    fn admits(&self, _: sinew_wire::PeerId) -> bool {
        false
    }
}

#[tokio::test]
async fn a_peer_that_refuses_this_node_is_redialled_with_backoff() {
    let filter = Some(std::sync::Arc::new(Nobody) as _);
    let (refused, refusing) =
        (node(&[]).await, start(&Identity::generate(), OverlayConfig { filter, ..config() }).await);
    refused.overlay.add_addresses(refusing.id(), &refusing.addresses());
    refused.overlay.send(refusing.id(), "hello".into()).unwrap();
    until("the redial is held back", || refused.overlay.status().counters.dials_held_back > 0).await;
    assert_eq!(refused.overlay.status().counters.dials, 1);
}

#[tokio::test]
async fn a_second_process_with_the_same_key_is_refused_until_the_first_is_killed() {
    let (mut witness, key) = (node(&[]).await, Identity::generate());
    let settings = || OverlayConfig { bootstrap: witness.addresses(), ..config() };
    let (doomed, same_key, first_settings) = (runtime(), key.clone(), settings());
    let second_settings = settings();
    let first = doomed.spawn(async move { start(&same_key, first_settings).await }).await.unwrap();
    witness.connected(key.peer_id()).await;
    let second = start(&key, second_settings).await;
    let send = || second.overlay.send(witness.id(), "second".into()).unwrap();
    let heard = || witness.overlay.status().counters.messages_received;
    until("the second is refused", || {
        send();
        second.overlay.status().refusal().is_some()
    })
    .await;
    assert_eq!((heard(), first.overlay.status().refusal()), (0, None));

    doomed.shutdown_background();
    until("the second is heard", || {
        send();
        heard() > 0
    })
    .await;
}

/// A partition that heals leaves as many connections as a peer may have. QUIC keeps dead ones longer than this test waits.
#[tokio::test]
async fn dead_connections_make_room_for_a_restarted_peer() {
    let listen = vec!["/ip4/127.0.0.1/udp/0/quic-v1".to_owned(); 6];
    let first = start(&Identity::generate(), OverlayConfig { listen, ..config() }).await;
    let settings = || OverlayConfig { bootstrap: first.bare("quic-v1"), listen: Vec::new(), ..config() };
    let identity = Identity::generate();

    let doomed = runtime();
    let former = identity.clone();
    let former_settings = settings();
    let _killed = doomed.spawn(async move { start(&former, former_settings).await }).await.unwrap();
    until("the limit is reached", || {
        let status = first.overlay.status();
        status.peers == 1 && status.counters.connections_opened >= 6
    })
    .await;
    doomed.shutdown_background();

    let mut second = start(&identity, settings()).await;
    assert!(second.connected(first.id()).await);
}

/// At another site, the node that is meant may have the same private address.
#[tokio::test]
async fn a_dial_that_was_meant_for_another_node_is_no_failure_of_the_node_that_answers() {
    let (dialler, bystander) = (node(&[]).await, node(&[]).await);

    // The dialler may hang up before the other end has finished its handshake.
    let mut dials = 0;
    let has_hung_up = || {
        if dialler.overlay.status().counters.dials_failed >= dials {
            dials += 1;
            dialler.overlay.dial(Identity::generate().peer_id(), &bystander.bare("quic-v1"));
        }
        bystander.overlay.status().counters.connections_closed > 0
    };
    until("the dialler has hung up", has_hung_up).await;

    // The next peer brings the snapshot up to date.
    let _next = node(&bystander.addresses()).await;
    until("the next peer is listed", || bystander.overlay.status().peers == 1).await;
    assert!(bystander.overlay.status().unreached.is_empty());
}
