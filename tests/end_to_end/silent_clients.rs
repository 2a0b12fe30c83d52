//! Clients that are killed or stopped: noticed soon, and nobody suffers for the living ones.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use rustix::process::Signal;
use sinew_client::{Client, ConnectionEvent, Event};
use sinew_tests::{Cluster, Node, PATIENCE, Running, signal, soon};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

/// Nobody is to be noticed by this limit.
const NEVER_IDLE: [&str; 2] = ["--set", "limits.idle-timeout=10m"];

const SCHEMES: [&str; 3] = ["quic", "tls", "unix"];

async fn member(node: &Node, scheme: &str) -> Result<Running> {
    let server = node.url(scheme);
    let mut member = Running::start(&["sub", "jobs", "--queue", "w", "--settle", "--json", "--server", &server])?;
    member.ready().await?;
    Ok(member)
}

#[tokio::test]
async fn killed_clients_free_their_seats() -> Result<()> {
    let node = Node::start(&[&NEVER_IDLE[..], &["--set", "limits.max-clients=3"]].concat()).await?;
    let mut members = Vec::new();
    for scheme in SCHEMES {
        members.push(member(&node, scheme).await?);
    }
    ensure!(sinew_client::connect(node.url("quic")).await.is_err(), "all seats are taken");
    for member in &members {
        signal(member.pid(), Signal::KILL)?;
    }
    node.metric_becomes("sinew_clients", |clients| clients == 0.0).await?;
    node.metric_becomes(r#"sinew_links_closed_total{reason="lost"}"#, |lost| lost == 3.0).await?;
    sinew_client::connect(node.url("quic")).await?;
    Ok(())
}

#[tokio::test]
async fn a_full_node_finds_out_at_once_which_clients_are_dead() -> Result<()> {
    let node = Node::start(&["--set", "limits.max-clients=4"]).await?;
    for _ in 0..3 {
        let mut clients = Vec::new();
        for _ in 0..4 {
            let mut client = Running::start(&["sub", "a", "--settle", "--json", "--server", &node.url("quic")])?;
            client.ready().await?;
            clients.push(client);
        }
        for client in &mut clients {
            signal(client.pid(), Signal::KILL)?;
            client.end().await?;
        }
        // Each finds a seat, though nothing tells the node that these processes are gone.
        for scheme in SCHEMES {
            sinew_client::connect(node.url(scheme)).await?;
        }
        drop(clients);
        node.metric_becomes("sinew_clients", |clients| clients == 0.0).await?;
    }
    ensure!(node.metric(r#"sinew_limit_refused_total{limit="max_clients"}"#).await? == 0.0);
    Ok(())
}

/// What is published while a member of the group is stopped is done by the other one, and the stopped one takes part again
/// when it goes on.
#[tokio::test]
async fn a_stopped_member_is_passed_over_until_it_goes_on() -> Result<()> {
    let node = Node::start(&NEVER_IDLE).await?;
    for scheme in SCHEMES {
        let stopped = member(&node, scheme).await?;
        let client = sinew_client::connect(node.url(scheme)).await?;
        let mut jobs = client.subscription("jobs").queue_group("w").subscribe().await?;
        signal(stopped.pid(), Signal::STOP)?;
        let publishing = tokio::spawn(publish(client.clone(), 20));
        for job in 0..20 {
            let event = soon("a job", jobs.next()).await?.context("the subscription lives on")?;
            ensure!(matches!(event, Event::Message(_)), "{scheme}: {event:?} in place of job {job}");
        }
        publishing.await??;
        signal(stopped.pid(), Signal::CONT)?;
        drop(jobs);
        soon("the other one to take part again", async {
            while client.message("jobs").payload("again").acked(Duration::from_secs(1)).await?.delivered == 0 {}
            anyhow::Ok(())
        })
        .await??;
        ensure!(node.metric("sinew_clients").await? == 2.0, "{scheme}: its session went on");
        drop((client, stopped));
        node.metric_becomes("sinew_clients", |clients| clients == 0.0).await?;
    }
    Ok(())
}

async fn publish(client: Client, jobs: usize) -> Result<()> {
    for job in 0..jobs {
        let report = client.message("jobs").payload(job.to_string()).acked(Duration::from_secs(20)).await?;
        ensure!(report.delivered == 1, "job {job}: {report:?}");
    }
    Ok(())
}

const IMPATIENT: [&str; 4] = ["--set", "limits.idle-timeout=4s", "--set", "limits.keep-alive=500ms"];

#[tokio::test]
async fn a_subscriber_that_only_receives_is_not_idle() -> Result<()> {
    let node = Node::start(&IMPATIENT).await?;
    let _publisher =
        Running::start(&["pub", "a", "x", "--count", "10k", "--rate", "20", "--server", &node.url("unix")])?;
    let receive = async |scheme| {
        let mut subscription = sinew_client::connect(node.url(scheme)).await?.subscribe("a").await?;
        // Half as long again as the limit.
        for _ in 0..120 {
            let event = soon("a message", subscription.next()).await?;
            ensure!(matches!(event, Some(Event::Message(_))), "{scheme}: {event:?}");
        }
        Ok(())
    };
    try_join_all(SCHEMES.map(receive)).await.map(drop)
}

#[tokio::test]
async fn clients_that_gave_up_a_stopped_node_learn_what_they_missed() -> Result<()> {
    const SENT: u64 = 100;
    let cluster = Cluster::joined(2, &IMPATIENT).await?;
    let (stopped, publisher) = (&cluster.nodes[0], sinew_client::connect(cluster.nodes[1].url("unix")).await?);
    let mut subscribers = Vec::new();
    for scheme in SCHEMES {
        let client = sinew_client::connect(stopped.url(scheme)).await?;
        subscribers.push((scheme, client.events(), client.subscribe("a").await?));
        client.settle(PATIENCE).await?;
    }
    signal(stopped.pid(), Signal::STOP)?;
    for (scheme, events, _) in &mut subscribers {
        let event = soon("the end of the link", events.next()).await?;
        ensure!(matches!(event, Some(ConnectionEvent::Disconnected { .. })), "{scheme}: {event:?}");
    }
    for _ in 0..SENT {
        publisher.message("a").report().await?;
    }
    signal(stopped.pid(), Signal::CONT)?;
    for (scheme, _, mut subscription) in subscribers {
        let mut sum = 0;
        while sum < SENT {
            sum += match soon(scheme, subscription.next()).await?.context("the subscription has ended")? {
                Event::Message(_) => 1,
                Event::Lagged(missed) => missed,
                _ => 0,
            };
        }
        assert_eq!(sum, SENT, "{scheme}");
    }
    Ok(())
}

/// As after a NAT has forgotten the first link: the node still believes in it.
#[tokio::test]
async fn a_subscription_is_taken_over_from_a_link_that_seems_alive() -> Result<()> {
    let node = Node::start(&[]).await?;
    let (proxy, target) = (TcpListener::bind("127.0.0.1:0").await?, node.url("tls").replace("tls://", ""));
    let server = format!("tls://{}", proxy.local_addr()?);
    let accept = async || anyhow::Ok((proxy.accept().await?.0, TcpStream::connect(&target).await?));
    let subscribe = async {
        let client = sinew_client::connect(server).await?;
        anyhow::Ok(client.subscribe("a").await?)
    };
    let mut subscribing = tokio::spawn(subscribe);
    let (mut client_side, mut forgotten) = accept().await?;
    let mut subscription = tokio::select! {
        ended = copy_bidirectional(&mut client_side, &mut forgotten) => bail!("{ended:?}"),
        subscription = &mut subscribing => subscription??,
    };
    sinew_client::connect(node.url("unix")).await?.message("a").report().await?;
    drop(client_side);

    let (mut client_side, mut node_side) = accept().await?;
    tokio::spawn(async move { copy_bidirectional(&mut client_side, &mut node_side).await });
    let events = [soon("the return", subscription.next()).await?, soon("the count", subscription.next()).await?];
    ensure!(matches!(events, [Some(Event::Resumed), Some(Event::Lagged(1))]), "{events:?}");
    drop(forgotten);
    node.metric_becomes("sinew_clients", |clients| clients == 1.0).await?;
    assert_eq!(node.metric("sinew_subscriptions").await?, 1.0);
    Ok(())
}
