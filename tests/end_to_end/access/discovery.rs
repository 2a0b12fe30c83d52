//! Clients outlive the addresses that they were given.

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use sinew_client::{Builder, Client, ConnectionEvent, Events, Reconnect};
use sinew_tests::{Node, Site, join, signal, soon};

use super::plant::{Plant, text};

/// A node at an address that neither the join file nor any identity file has.
async fn add_node(plant: &Plant, site: &Site, others: &[Site], running: &Node) -> Result<Node> {
    let join_file = format!("join_file={}", plant.operator.path("secrets/join").display());
    let node = site.launch(others, &["--set", &join_file])?.start().await?;
    join(&[running, &node]).await?;
    Ok(node)
}

/// Returns once the client has got its node's list, which is sent before the answer to a later request.
async fn connect(builder: Builder) -> Result<(Client, Events)> {
    let client = builder.connect().await?;
    client.settle(std::time::Duration::from_secs(20)).await?;
    let events = client.events();
    Ok((client, events))
}

/// The node of the next connection, or `None` if the client gives up.
async fn next_node(events: &mut Events) -> Result<Option<String>> {
    loop {
        match soon("a connection", events.next()).await?.context("the client has ended")? {
            ConnectionEvent::Connected { node, .. } => return Ok(Some(node.to_string())),
            ConnectionEvent::Lost { .. } => return Ok(None),
            _ => {}
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn clients_follow_the_realm_through_two_replacements() -> Result<()> {
    let mut plant = Plant::start(1).await?;
    let user = &plant.operator;
    user.ok("sinew grant app --everything --yes").await?;
    let secret = text(&user.json("sinew grant web --everything --secret --yes").await?["secret"])?;
    let pin = user.ok("sinew realm pin").await?;

    // These are connected before the second node exists.
    let first_url = plant.nodes[0].url("quic");
    let by_password = || Client::builder().server(&first_url).pin(pin.trim()).password("web", &secret);
    let (_by_key, mut key_events) = connect(Client::builder().identity(plant.identity("app")?)).await?;
    let (_by_password, mut password_events) = connect(by_password()).await?;
    let mut command = user.start("sinew sub news --settle --identity app.id")?;
    command.ready().await?;

    let sites = Site::loopback(2);
    let second = add_node(&plant, &sites[0], &[], &plant.nodes[0]).await?;
    let check = format!("sinew check --admin {} --cpu-wait-warning 100", second.admin_address()?);
    user.until(&check, 0, "OK").await?;

    ensure!(plant.nodes.remove(0).terminate().await? == Some(0));
    for events in [&mut key_events, &mut password_events] {
        ensure!(next_node(events).await?.as_deref() == Some(second.id()));
    }

    // The second node falls silent, like a machine that is switched off.
    let third = add_node(&plant, &sites[1], &sites[..1], &second).await?;
    let user = &plant.operator;
    user.until(&check, 1, "none of the addresses that this node joins by").await?;
    ensure!(third.metric("sinew_join_addresses_outdated").await? == 0.0);

    signal(second.pid(), Signal::STOP)?;
    for events in [&mut key_events, &mut password_events] {
        ensure!(next_node(events).await?.as_deref() == Some(third.id()));
    }
    second.kill().await?;

    let publish =
        format!("sinew pub news hello --require-subscribers --identity app.id --server {}", third.url("quic"));
    user.until(&publish, 0, "").await?;
    ensure!(command.line().await?.is_some_and(|line| line.contains("hello")));
    Ok(())
}

#[tokio::test]
async fn a_client_moves_only_if_it_may() -> Result<()> {
    let mut plant = Plant::start(2).await?;
    plant.operator.ok("sinew grant app --everything --yes").await?;

    let first = plant.nodes.remove(0);
    let identity = plant.identity("app")?;
    let builder = |url: String| {
        let reconnect = Reconnect { max_attempts: Some(2), ..Reconnect::default() };
        Client::builder().identity(identity.clone()).server(url).reconnect(reconnect)
    };

    let mut clients = Vec::new();
    for (builder, moves) in [
        (builder(first.url("tls")), true),
        (builder(first.url("tls")).pin(format!("{},{}", first.id(), plant.nodes[0].id())), true),
        (builder(first.url("tls")).pin(first.id()), false),
        (builder(first.url("tls")).discover_servers(false), false),
    ] {
        clients.push((connect(builder).await?, moves));
    }

    first.kill().await?;
    for (number, ((_client, events), moves)) in clients.iter_mut().enumerate() {
        ensure!(next_node(events).await?.as_deref() == moves.then(|| plant.nodes[0].id()), "client {number}");
    }
    Ok(())
}
