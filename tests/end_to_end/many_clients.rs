//! Many clients at once: the limit, and a node that dies under them.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use sinew_client::{Client, ConnectError, Event};
use sinew_tests::{CORES, Node, PATIENCE, soon};
use tokio::task::JoinSet;

use crate::size::size;

/// On a busy machine, 64 handshakes at once can take longer than the default allows.
const PATIENT: [&str; 2] = ["--set", "limits.handshake_timeout=60s"];

/// Connects so many clients, some at a time: the node bounds handshakes under way.
async fn connect(server: &str, count: usize) -> Result<Vec<Client>> {
    const AT_ONCE: usize = 64;
    let mut clients = Vec::with_capacity(count);
    let mut connecting = JoinSet::new();
    for started in 0..count {
        let server = server.to_owned();
        connecting.spawn(async move { Client::builder().servers([server]).connect_timeout(PATIENCE).connect().await });
        if started >= AT_ONCE {
            clients.push(connecting.join_next().await.context("some are under way")???);
        }
    }
    while let Some(client) = connecting.join_next().await {
        clients.push(client??);
    }
    Ok(clients)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn client_10_001_is_refused_by_name_while_10_000_stay_served() -> Result<()> {
    let _cores = CORES.lock().await;
    rlimit::increase_nofile_limit(30_000)?;
    let node = Node::start(&PATIENT).await?;
    let server = node.url("unix");
    let idle = node.resident()?;
    let clients = connect(&server, 10_000).await?;
    node.metric_becomes("sinew_clients", |n| n >= 10_000.0).await?;
    let each = node.resident()?.saturating_sub(idle) / 10_000;
    println!("an idle client costs the node {each} bytes");
    ensure!(each <= 20 << 10, "an idle client costs {each} bytes");

    refuses_another_and_serves(&node, &clients).await
}

#[tokio::test]
async fn a_client_beyond_a_small_limit_is_refused_by_name() -> Result<()> {
    let node = Node::start(&["--set", "limits.max_clients=37"]).await?;
    let clients = connect(&node.url("unix"), 37).await?;
    node.metric_becomes("sinew_clients", |n| n >= 37.0).await?;
    refuses_another_and_serves(&node, &clients).await
}

async fn refuses_another_and_serves(node: &Node, clients: &[Client]) -> Result<()> {
    let limit = clients.len();
    let refused = sinew_client::connect(node.url("unix")).await;
    let Err(error) = refused else { bail!("client {} was let in", limit + 1) };
    ensure!(matches!(error, ConnectError::Refused { .. }), "{error:?}");
    let text = format!("{:#}", anyhow::Error::from(error));
    ensure!(text.contains("max_clients") && text.contains(&limit.to_string()), "{text}");

    let (first, last) = (&clients[0], &clients[limit - 1]);
    let mut heard = last.subscribe("a").await?;
    first.publish("a", "still served").await?;
    let event = soon("the message", heard.next()).await?;
    ensure!(matches!(&event, Some(Event::Message(message)) if message.payload() == "still served"), "{event:?}");
    ensure!(node.metric("sinew_clients").await? >= limit as f64);
    ensure!(node.metric(r#"sinew_limit_refused_total{limit="max_clients"}"#).await? >= 1.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_clients_come_back_with_their_subscriptions() -> Result<()> {
    let _cores = CORES.lock().await;
    rlimit::increase_nofile_limit(10_000)?;
    let count = size(50, 1_000);
    let node = Node::start(&PATIENT).await?;
    let server = node.url("quic");
    let clients = connect(&server, count).await?;
    let mut subscriptions = Vec::new();
    for (i, client) in clients.iter().enumerate() {
        subscriptions.push(client.subscribe(format!("mine.{i}")).await?);
    }
    let node = node.kill_and_restart(&PATIENT).await?;
    node.metric_becomes("sinew_subscriptions", |n| n >= count as f64).await?;

    let publisher = sinew_client::connect(&server).await?;
    for i in 0..count {
        publisher.publish(format!("mine.{i}"), i.to_string()).await?;
    }
    let everyone = async {
        for (i, subscription) in subscriptions.iter_mut().enumerate() {
            loop {
                match subscription.next().await.context("the subscription lives on")? {
                    Event::Message(message) if message.payload() == i.to_string().as_bytes() => break,
                    Event::Message(message) => bail!("{i} got {message:?}"),
                    _ => {}
                }
            }
        }
        Ok(())
    };
    tokio::time::timeout(PATIENCE, everyone).await.context("somebody got nothing")??;
    Ok(())
}

#[tokio::test]
async fn a_drained_node_says_goodbye_after_what_was_queued() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("tls");
    let (publisher, subscriber) = (sinew_client::connect(&server).await?, sinew_client::connect(&server).await?);
    let mut heard = subscriber.subscribe("a").await?;
    for i in 0..1_000 {
        publisher.publish("a", i.to_string()).await?;
    }
    publisher.flush().await?;
    let ended = tokio::spawn(node.terminate());
    for i in 0..1_000 {
        let event = soon("the rest", heard.next()).await?;
        ensure!(matches!(&event, Some(Event::Message(m)) if m.payload() == i.to_string().as_bytes()), "{i}: {event:?}");
    }
    ensure!(tokio::time::timeout(Duration::from_secs(30), ended).await??? == Some(0));
    Ok(())
}
