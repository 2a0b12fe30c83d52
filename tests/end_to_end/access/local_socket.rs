//! The Unix socket that stands for a port on loopback. The system tests have the cases with several users.

use anyhow::{Context, Result, ensure};
use sinew_client::{Builder, Client, ConnectionEvent};
use sinew_tests::{Launch, Node, soon};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use super::plant::{Plant, text};

/// `host:port` of a URL.
fn port_of(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, port)| port)
}

fn socket_of(url: &str) -> String {
    format!("\0sinew-{}", port_of(url))
}

fn to_port_of(node: &Node) -> Builder {
    Client::builder().server(port_of(&node.url("tls")))
}

/// The transport by which the node knows the client of this name.
async fn transport_of(node: &Node, name: &str) -> Result<String> {
    let clients = node.api("/api/v1/clients").await?;
    let row = clients.as_array().into_iter().flatten().find(|row| row["name"] == name);
    text(&row.with_context(|| format!("{name} in {clients}"))?["transport"])
}

async fn transport(node: &Node, builder: Builder, name: &str) -> Result<String> {
    let _client = builder.name(name).connect().await?;
    transport_of(node, name).await
}

#[tokio::test]
async fn only_an_address_without_a_scheme_leads_to_the_socket() -> Result<()> {
    let node = Node::start(&[]).await?;
    for scheme in ["quic", "tls", "unix"] {
        assert_eq!(transport(&node, Client::builder().server(node.url(scheme)), scheme).await?, scheme);
    }
    assert_eq!(transport(&node, to_port_of(&node), "bare").await?, "local");
    Ok(())
}

#[tokio::test]
async fn a_drain_frees_the_name_and_the_client_returns() -> Result<()> {
    let node = Node::start(&[]).await?;
    let client = to_port_of(&node).connect().await?;
    let mut events = client.events();

    let node = node.leave().await?.1.start().await?;
    while !matches!(soon("a connection", events.next()).await?.context("an event")?, ConnectionEvent::Connected { .. })
    {
    }
    client.message("a").payload(vec![7; 1 << 20]).report().await?;
    assert_eq!(transport(&node, to_port_of(&node), "new").await?, "local");
    Ok(())
}

#[tokio::test]
async fn the_socket_gives_the_rights_of_loopback() -> Result<()> {
    let mut plant = Plant::start(1).await?;
    let (user, node) = (&plant.operator, &plant.nodes[0]);
    let publish = format!("sinew pub --level acked --realm plant --server {}", port_of(&node.url("tls")));
    user.expect(&format!("{publish} door x"), 6, "").await?;

    user.ok("sinew role local --publish door --yes").await?;
    assert_eq!(transport(node, to_port_of(node).realm("plant"), "guest").await?, "local");
    user.ok(&format!("{publish} door x")).await?;
    user.expect(&format!("{publish} safe x"), 6, "").await?;

    user.ok("sinew grant app --publish safe").await?;
    let secret = text(&user.json("sinew grant web --publish safe --secret").await?["secret"])?;
    let pin = user.ok("sinew realm pin").await?;

    let mut launch = plant.nodes.remove(0).kill().await?;
    launch.flags.push("--set=proxy.trust_loopback=never".to_owned());
    let node = launch.start().await?;
    user.expect(&format!("{publish} door x"), 6, "").await?;

    let logins = [
        ("by key", Client::builder().identity(plant.identity("app")?).discover_servers(false)),
        ("by pinned key", to_port_of(&node).realm("plant").pin(node.id()).password("web", &secret)),
        ("by pinned realm", to_port_of(&node).pin(pin.trim()).password("web", &secret)),
    ];
    for (name, builder) in logins {
        assert_eq!(transport(&node, builder, name).await?, "local", "{name}");
    }
    Ok(())
}

#[tokio::test]
async fn without_a_list_and_without_trust_in_loopback_the_socket_admits_nobody() -> Result<()> {
    let node = Node::start(&["--set=proxy.trust_loopback=never"]).await?;
    UnixStream::connect(socket_of(&node.url("tls"))).await?;

    let refused = to_port_of(&node).connect().await.err().context("a refusal")?;
    ensure!(refused.to_string().contains("proxy.trust_loopback"), "{refused}");
    Ok(())
}

#[tokio::test]
async fn no_socket_stands_for_the_port_of_a_balancer_or_for_quic_alone() -> Result<()> {
    let behind_balancer = Node::start(&["--set=proxy.from=127.0.0.1"]).await?;
    let mut launch = Launch::new(&[])?;
    launch.listen.retain(|url| url.starts_with("quic://"));

    for node in [behind_balancer, launch.start().await?] {
        ensure!(UnixStream::connect(socket_of(&node.url("quic"))).await.is_err());
    }
    Ok(())
}

#[tokio::test]
async fn a_process_with_the_name_cannot_pass_the_handshake_on() -> Result<()> {
    let (launch, other) = (Launch::new(&[])?, Node::start(&[]).await?);
    let taken = UnixListener::bind(socket_of(&launch.listen[0]))?;
    let node = launch.start().await?;

    // Returns what the client sends after its challenge.
    let relay = async {
        let (mut client, mut target) =
            (taken.accept().await?.0, UnixStream::connect(socket_of(&other.url("tls"))).await?);
        drop(taken);

        let (mut challenge, mut answer, mut rest) = ([0; 72], [0; 136], Vec::new());
        client.read_exact(&mut challenge).await?;
        target.write_all(&challenge).await?;
        target.read_exact(&mut answer).await?;
        client.write_all(&answer).await?;
        client.read_to_end(&mut rest).await?;
        anyhow::Ok(rest)
    };

    let connecting = transport(&node, to_port_of(&node), "app");
    let (rest, transport) = soon("the relay's end", async { tokio::try_join!(relay, connecting) }).await??;
    ensure!(rest.is_empty() && transport != "local", "{rest:?} over {transport}");
    Ok(())
}

#[tokio::test]
async fn a_silent_process_with_the_name_keeps_no_client_from_the_node() -> Result<()> {
    let launch = Launch::new(&[])?;
    let _silent = UnixListener::bind(socket_of(&launch.listen[0]))?;
    let node = launch.start().await?;

    assert_ne!(transport(&node, to_port_of(&node), "app").await?, "local");
    Ok(())
}
