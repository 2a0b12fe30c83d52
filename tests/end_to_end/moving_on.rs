//! Clients leave a node that is dead or stopped for another one, and stay with one that is merely slow.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use sinew_client::{Client, ConnectionEvent, Event, Events, Subscription};
use sinew_tests::{Node, Running, signal, soon};

/// A client that has something to say is at another node within 3 s. A busy machine gets some more.
const MOVED: Duration = Duration::from_secs(15);

const SCHEMES: [&str; 3] = ["quic", "tls", "unix"];

/// A client of the first of two nodes, with a subscription.
struct Moving {
    client: Client,
    events: Events,
    heard: Subscription,
    to: String,
}

impl Moving {
    async fn start(scheme: &str, from: &Node, to: &Node) -> Result<Self> {
        let servers = [from.url(scheme), to.url(scheme)];
        let client = Client::builder().servers(&servers).connect().await?;
        let heard = client.subscribe("a").await?;
        let [_, to] = servers;
        Ok(Self { events: client.events(), client, heard, to })
    }

    /// Publishes until the client is at the other node, and hears itself there.
    async fn moves(mut self) -> Result<()> {
        let publisher = self.client.publisher("a")?;
        let publishing = async {
            for number in 0_u64.. {
                publisher.publish(number.to_le_bytes()).await?;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Ok::<_, anyhow::Error>(())
        };
        let begun = Instant::now();
        let moving = async {
            let server = connected(&mut self.events).await?;
            ensure!(server == self.to, "it is at {server}");
            println!("{server} after {:.2?}", begun.elapsed());
            while !matches!(self.heard.next().await.context("the subscription lives on")?, Event::Resumed) {}
            while !matches!(self.heard.next().await.context("the subscription lives on")?, Event::Message(_)) {}
            Ok(())
        };
        tokio::select! {
            moved = tokio::time::timeout(MOVED, moving) => moved.context("it has not moved")?,
            failed = publishing => failed,
        }
    }
}

/// The server of the next connection.
async fn connected(events: &mut Events) -> Result<String> {
    loop {
        if let ConnectionEvent::Connected { server, .. } = events.next().await.context("the client lives on")? {
            return Ok(server.to_string());
        }
    }
}

/// All clients of a node move to another after this.
async fn all_move_after(happens: impl AsyncFnOnce(Node) -> Result<Option<Node>>) -> Result<()> {
    let (from, to) = (Node::start(&[]).await?, Node::start(&[]).await?);
    let mut clients = Vec::new();
    for scheme in SCHEMES {
        clients.push((scheme, Moving::start(scheme, &from, &to).await?));
    }
    let _kept = happens(from).await?;
    let moved = clients.into_iter().map(|(scheme, client)| async move { client.moves().await.context(scheme) });
    futures::future::try_join_all(moved).await?;
    Ok(())
}

#[tokio::test]
async fn clients_of_a_killed_node_move_on() -> Result<()> {
    all_move_after(async |node: Node| node.kill().await.map(|_launch| None)).await
}

#[tokio::test]
async fn clients_of_a_stopped_node_move_on() -> Result<()> {
    all_move_after(async |node: Node| signal(node.pid(), Signal::STOP).map(|()| Some(node))).await
}

#[tokio::test]
async fn a_subscriber_of_the_command_line_moves_on_though_it_only_listens() -> Result<()> {
    let (from, to) = (Node::start(&[]).await?, Node::start(&[]).await?);
    let servers = format!("{},{}", from.url("quic"), to.url("quic"));
    let mut subscriber = Running::start(&["sub", "a", "--server", &servers, "--settle", "--json"])?;
    subscriber.ready().await?;
    from.kill().await?;
    to.metric_becomes("sinew_subscriptions", |n| n >= 1.0).await?;
    sinew_client::connect(to.url("unix")).await?.publish("a", "there").await?;
    loop {
        let line = subscriber.json().await?;
        if line["payload"] == "there" {
            return Ok(());
        }
    }
}

#[tokio::test]
async fn a_node_that_speaks_again_is_not_left() -> Result<()> {
    let (slow, other) = (Node::start(&[]).await?, Node::start(&[]).await?);
    let servers = [slow.url("tls"), other.url("tls")];
    let client = Client::builder().servers(servers).connect().await?;
    let mut events = client.events();
    let mut heard = client.subscribe("a").await?;
    signal(slow.pid(), Signal::STOP)?;
    client.publish("a", "first").await?;
    // The client has looked for another node, and found it.
    other.metric_becomes("sinew_clients", |n| n >= 1.0).await?;
    signal(slow.pid(), Signal::CONT)?;
    client.publish("a", "second").await?;
    client.flush().await?;
    for expected in ["first", "second"] {
        match soon("a message", heard.next()).await? {
            Some(Event::Message(message)) if message.payload() == expected => {}
            other => bail!("expected {expected}, got {other:?}"),
        }
    }
    other.metric_becomes("sinew_clients", |n| n == 0.0).await?;
    client.close().await?;
    let event = events.next().await;
    ensure!(matches!(event, Some(ConnectionEvent::Closed)), "{event:?}");
    Ok(())
}

#[tokio::test]
async fn what_has_arrived_is_not_counted_as_lost_when_its_node_ends() -> Result<()> {
    const COUNT: usize = 1_000;
    for scheme in SCHEMES {
        let node = Node::start(&[]).await?;
        let client = sinew_client::connect(node.url(scheme)).await?;
        let mut events = client.events();
        let mut heard = client.subscribe("a").await?;
        for _ in 0..COUNT {
            client.publish("a", "x").await?;
        }
        for _ in 0..COUNT {
            let event = soon("a message", heard.next()).await?;
            ensure!(matches!(event, Some(Event::Message(_))), "{event:?}");
        }
        node.terminate().await?;
        let event = soon("the end of the connection", events.next()).await?;
        ensure!(matches!(event, Some(ConnectionEvent::Disconnected { unconfirmed: 0, .. })), "{scheme}: {event:?}");
        client.close().await.context(scheme)?;
    }
    Ok(())
}
