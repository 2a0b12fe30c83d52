//! A client that has nothing of this repository but the page on the protocol.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use sinew_tests::{Node, Place, Running, sinew, soon};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

/// `examples/clients/sinew.py`, for the TLS listener of a node.
fn python(node: &Node, arguments: &[&str]) -> Result<Command> {
    let url = node.url("tls");
    let (host, port) = url.trim_start_matches("tls://").rsplit_once(':').context("an address")?;
    let mut command = Place::Host.command(Path::new("python3"));
    command
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/clients/sinew.py"))
        .args(arguments)
        .args([host, port]);
    Ok(command)
}

#[tokio::test]
async fn a_python_client_publishes_and_subscribes_over_tls() -> Result<()> {
    let node = Node::start(&[]).await?;
    let mut listener = python(&node, &["sub", "sensors.>"])?.spawn()?;
    let mut heard = BufReader::new(listener.stdout.take().context("stdout is piped")?).lines();
    node.metric_becomes("sinew_subscriptions", |now| now == 1.0).await?;
    let mut other = Running::start(&["sub", "--server", &node.url("quic"), "--format", "topic", "sensors.>"])?;
    node.metric_becomes("sinew_subscriptions", |now| now == 2.0).await?;

    let said = soon("a publish", python(&node, &["pub", "sensors.kitchen", "21.5 °C"])?.output()).await??;
    ensure!(said.status.success(), "{said:?}");
    assert_eq!(String::from_utf8(said.stdout)?, "2 subscribers\n");
    // What is confirmed has been taken by the application, and headers and ids don't get in its way.
    let confirmed = ["--level", "acked", "--json", "--header", "unit=C", "--id", "7"];
    let result =
        sinew(&[&["pub", "--server", &node.url("unix"), "sensors.attic", "30"], &confirmed[..]].concat()).await?;
    assert_eq!(result.ok()?[0]["delivered"], 2);

    for expected in ["sensors.kitchen 21.5 °C", "sensors.attic 30"] {
        assert_eq!(soon("a message", heard.next_line()).await??.as_deref(), Some(expected));
        assert!(other.line().await?.is_some_and(|line| line.split_whitespace().eq(expected.split_whitespace())));
    }
    Ok(())
}
