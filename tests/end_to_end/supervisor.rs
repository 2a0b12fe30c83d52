//! A node under whatever starts, watches and stops it: systemd, Docker, Kubernetes.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};
use sinew_tests::{Cluster, Running, Site, binary, join, signal, sinew, soon};
use tokio::net::{TcpListener, UnixDatagram};
use tokio::process::Command;

/// The next message to systemd that has this line.
async fn told(systemd: &UnixDatagram, line: &str) -> Result<String> {
    let mut message = [0; 4096];
    soon(line, async {
        loop {
            let length = systemd.recv(&mut message).await?;
            let text = std::str::from_utf8(&message[..length])?;
            if text.lines().any(|one| one == line) {
                return Ok(text.to_owned());
            }
        }
    })
    .await?
}

#[tokio::test]
async fn systemd_is_told_that_a_node_is_ready_alive_and_about_to_end() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("notify");
    let systemd = UnixDatagram::bind(&path)?;
    let mut node = Command::new(binary())
        .args(["up", "--mesh", "off", "--admin", "off", "--listen", "tls://127.0.0.1:0", "--data-dir"])
        .arg(dir.path().join("data"))
        .env("NOTIFY_SOCKET", &path)
        .env("WATCHDOG_USEC", "300000")
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    let ready = told(&systemd, "READY=1").await?;
    ensure!(ready.contains("STATUS=serves clients on tls://127.0.0.1:"), "{ready}");
    for _ in 0..3 {
        told(&systemd, "WATCHDOG=1").await?;
    }
    signal(node.id().context("it runs")?, Signal::TERM)?;
    told(&systemd, "STOPPING=1").await?;
    ensure!(soon("its end", node.wait()).await??.code() == Some(0));
    Ok(())
}

/// systemd starts again what ended with 1, and leaves alone what ended with 2.
#[tokio::test]
async fn a_taken_port_ends_with_another_code_than_a_wrong_configuration() -> Result<()> {
    let other = TcpListener::bind("127.0.0.1:0").await?;
    let taken = format!("tls://{}", other.local_addr()?);
    let dir = tempfile::tempdir()?;
    let data = dir.path().to_str().context("a plain path")?;
    let up = ["up", "--admin", "off", "--mesh", "off", "--data-dir", data, "--listen"];
    let run = sinew(&[&up[..], &[&taken]].concat()).await?;
    ensure!(run.code == Some(1) && run.stderr.contains("in use"), "{run:?}");
    let run = sinew(&[&up[..], &["tls://127.0.0.1:0", "--set", "limits.max_clients=0"]].concat()).await?;
    ensure!(run.code == Some(2), "{run:?}");
    Ok(())
}

/// Calls, clients and links that hang share the time of a drain: whoever stops the node has no more patience.
#[tokio::test]
async fn a_drain_takes_no_longer_than_it_may_whatever_hangs() -> Result<()> {
    const TIMEOUT: Duration = Duration::from_secs(4);
    let mut cluster = Cluster::joined(2, &["--set", "drain_timeout=4s"]).await?;
    let (other, node) = (cluster.nodes.pop().context("two nodes")?, cluster.nodes.pop().context("two nodes")?);
    let (server, far) = (node.url("unix"), other.url("unix"));

    let provider = Running::start(&["serve", "stuck", "--echo", "--server", &server])?;
    node.knows("stuck", 1).await?;
    let mut slow = Running::start(&["sub", "flood", "--settle", "--server", &server])?;
    slow.ready().await?;
    let mut remote = Running::start(&["sub", "flood", "--settle", "--server", &far])?;
    remote.ready().await?;
    signal(provider.pid(), Signal::STOP)?;
    signal(slow.pid(), Signal::STOP)?;
    let call = ["call", "stuck", "x", "--deadline", "60s", "--timeout", "60s", "--server", &server];
    let _calling = Running::start(&call)?;
    // Large enough to fill the queue long before the node gives up the stopped clients.
    let payload = "x".repeat(1_000);
    let _flood = Running::start(&["pub", "flood", &payload, "--count", "100000000", "--server", &server])?;
    node.metric_becomes("sinew_calls_now{count=\"open\"}", |open| open > 0.0).await?;
    node.metric_becomes("sinew_forwarded_total", |forwarded| forwarded > 0.0).await?;
    signal(other.pid(), Signal::STOP)?;
    node.metric_becomes("sinew_dropped_total{reason=\"queue_full\"}", |dropped| dropped > 0.0).await?;

    let begun = Instant::now();
    ensure!(node.terminate().await? == Some(0));
    let took = begun.elapsed();
    ensure!(took < TIMEOUT + TIMEOUT / 2, "it took {took:?}");
    Ok(())
}

/// What Kubernetes does with a StatefulSet: the second node starts, and has a name, only when the first one is ready.
#[tokio::test]
async fn the_first_node_of_a_realm_is_ready_alone_and_says_so() -> Result<()> {
    let sites = Site::loopback(2);
    let node = sites[0].launch(&sites, &["--bootstrap", "/dns4/node-1.invalid/tcp/4500"])?.start().await?;
    let ready = async {
        loop {
            let (status, page) = node.admin("/readyz").await?;
            if status == 200 {
                return Ok::<Value, anyhow::Error>(serde_json::from_str(&page)?);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    ensure!(soon("readiness", ready).await??["alone"] == json!(true));
    let admin = node.admin_address()?.to_string();
    let checked = sinew(&["check", "--admin", &admin, "--window", "50ms"]).await?;
    ensure!(checked.code == Some(1) && checked.stdout.contains("ready, but alone"), "{checked:?}");

    let second = sites[1].launch(&sites, &[])?.start().await?;
    join(&[&node, &second]).await
}
