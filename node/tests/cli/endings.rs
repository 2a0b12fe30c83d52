//! Commands end when they should: at a signal, when a time is over, when nobody reads; whatever else is stuck.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::io::ioctl_fionread;
use rustix::process::Signal;
use sinew_tests::{Node, Running, program, signal, sinew, soon};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::Child;

/// Far more than an end takes, and less than any of the timeouts that would bring it about by themselves.
const AT_ONCE: Duration = Duration::from_secs(5);

/// What a pipe holds, but for the end of its pages.
const PIPE: u64 = 60_000;

/// Where whoever opens it waits for somebody to write: as good as a disk that hangs.
fn pipe(dir: &Path) -> Result<String> {
    let path = dir.join("pipe");
    mknodat(CWD, &path, FileType::Fifo, Mode::RWXU, 0)?;
    Ok(path.to_str().context("a plain path")?.to_owned())
}

/// A subscriber whose output nobody has to read.
async fn subscribe(server: &str, flags: &[&str]) -> Result<Child> {
    let mut command = program();
    command.args(["sub", "--server", server]).args(flags).stdin(Stdio::null());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut talk = BufReader::new(child.stderr.take().context("stderr is piped")?);
    let mut line = String::new();
    soon("the subscription", talk.read_line(&mut line)).await??;
    ensure!(line.starts_with("listening to "), "{line}");
    tokio::spawn(async move {
        let mut rest = String::new();
        let _ = talk.read_to_string(&mut rest).await;
        eprint!("{rest}");
    });
    Ok(child)
}

#[tokio::test]
async fn nobody_waits_for_a_node_that_is_dead() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("quic");
    let mut running = Vec::new();
    for command in [&["serve", "x", "--echo"][..], &["svc", "announce", "y"], &["bench", "serve", "z"], &["sub", "a"]] {
        running.push(Running::start(&[command, &["--server", &server]].concat())?);
    }
    running[0].line().await?;
    running[1].line().await?;
    running[2].ready().await?;
    node.metric_becomes("sinew_subscriptions", |now| now == 1.0).await?;
    node.kill().await?;
    let begun = Instant::now();
    for one in &running {
        signal(one.pid(), Signal::INT)?;
    }
    for one in &mut running {
        assert_eq!(one.end().await?, Some(5), "the exit code says why");
    }
    ensure!(begun.elapsed() < AT_ONCE, "it took {:?}", begun.elapsed());
    Ok(())
}

#[tokio::test]
async fn a_node_whose_disk_hangs_ends_all_the_same() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (data, identity) = (dir.path().join("data"), pipe(dir.path())?);
    let data_dir = data.to_str().context("a plain path")?;
    let flags = ["up", "--data-dir", data_dir, "--identity", &identity, "--mesh", "off", "--admin", "off"];
    let mut node = Running::start(&[&flags[..], &["--listen", "tls://127.0.0.1:0"]].concat())?;
    // It reads the identity after it has taken the lock.
    soon("the start of the node", async {
        while !data.join("lock").exists() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await?;
    signal(node.pid(), Signal::TERM)?;
    assert_eq!(node.end().await?, Some(0));
    Ok(())
}

#[tokio::test]
async fn a_name_server_that_hangs_holds_up_no_timeout() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut command = program();
    // The resolver reads the aliases of a host in this file first.
    command.env("HOSTALIASES", pipe(dir.path())?).kill_on_drop(true);
    command.args(["pub", "--server", "tls://sinew-nowhere:4400", "--timeout", "200ms", "a", "1"]);
    let output = soon("the end of the command", command.output()).await??;
    assert_eq!(output.status.code(), Some(5), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[tokio::test]
async fn a_second_signal_ends_what_waits() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("quic");
    let begun = node.data_dir().join("begun");
    let command = format!("echo > {}; sleep 600", begun.display());
    let mut provider = Running::start(&["serve", "slow", "--exec", &command, "--server", &server])?;
    provider.line().await?;
    let _caller = Running::start(&["call", "slow", "--deadline", "5m", "--server", &server])?;
    soon("the call", async {
        while !begun.exists() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await?;
    signal(provider.pid(), Signal::TERM)?;
    // It is withdrawn, and goes on with the call.
    node.knows("slow", 0).await?;
    ensure!(provider.child.try_wait()?.is_none(), "it waits for the call");
    signal(provider.pid(), Signal::TERM)?;
    provider.end().await?;
    Ok(())
}

#[tokio::test]
async fn a_subscriber_ends_when_its_reader_is_gone_though_nothing_comes() -> Result<()> {
    let node = Node::start(&[]).await?;
    let mut subscriber = subscribe(&node.url("quic"), &["quiet"]).await?;
    drop(subscriber.stdout.take());
    assert_eq!(soon("the end of the subscriber", subscriber.wait()).await??.code(), Some(0));
    // The node has been told.
    node.metric_becomes("sinew_subscriptions", |now| now == 0.0).await?;
    Ok(())
}

/// Waits until nothing more fits between a subscriber and whoever reads it.
async fn stalled(subscriber: &Child) -> Result<()> {
    let stdout = subscriber.stdout.as_ref().context("stdout is piped")?;
    soon("a full pipe", async {
        while ioctl_fionread(stdout)? < PIPE {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    })
    .await?
}

#[tokio::test]
async fn a_reader_who_stalls_keeps_no_subscriber() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("unix");
    let mut interrupted = subscribe(&server, &["a"]).await?;
    let mut late = subscribe(&server, &["a", "--count", "1000000", "--timeout", "3s"]).await?;
    let mut over = subscribe(&server, &["a", "--for", "3s"]).await?;
    let payload = "x".repeat(1 << 16);
    let published = sinew(&["pub", "a", &payload, "--count", "50", "--server", &server]).await?;
    assert_eq!(published.code, Some(0), "{}", published.stderr);
    stalled(&interrupted).await?;
    signal(interrupted.id().context("it runs")?, Signal::INT)?;
    for (subscriber, code) in [(&mut interrupted, 1), (&mut late, 3)] {
        assert_eq!(soon("the end of a subscriber", subscriber.wait()).await??.code(), Some(code));
    }
    // On a busy host its time may be over before its pipe is full.
    let code = soon("the end of a subscriber", over.wait()).await??.code();
    ensure!(matches!(code, Some(0 | 3)), "{code:?}");
    Ok(())
}

#[tokio::test]
async fn what_was_confirmed_is_printed_also_after_a_signal() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("unix");
    let mut subscriber = subscribe(&server, &["a"]).await?;
    let payload = "x".repeat(1_000);
    let flags = ["--count", "1000", "--level", "acked", "--timeout", "5s", "--json", "--server", &server];
    let mut publisher = Running::start(&[&["pub", "a", &payload], &flags[..]].concat())?;
    stalled(&subscriber).await?;
    signal(subscriber.id().context("it runs")?, Signal::INT)?;
    let mut printed = String::new();
    let stdout = subscriber.stdout.as_mut().context("stdout is piped")?;
    soon("the output", stdout.read_to_string(&mut printed)).await??;
    assert_eq!(soon("the end", subscriber.wait()).await??.code(), Some(0));
    let confirmed = publisher.json().await?["delivered"].as_u64().context("a count")?;
    let printed = printed.lines().filter(|line| line.len() == payload.len()).count() as u64;
    ensure!(printed >= confirmed, "{printed} printed, {confirmed} confirmed");
    Ok(())
}

#[tokio::test]
async fn to_listen_for_a_time_ends_well() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("unix");
    sinew(&["pub", "config.a", "1", "--retain", "--server", &server]).await?;
    let values = sinew(&["sub", "config.>", "--last", "--for", "1s", "--server", &server]).await?;
    assert_eq!((values.code, values.stdout.as_str()), (Some(0), "1\n"), "{}", values.stderr);
    let fewer = sinew(&["sub", "config.>", "--for", "10ms", "--count", "1", "--server", &server]).await?;
    assert_eq!(fewer.code, Some(3), "{}", fewer.stderr);
    ensure!(fewer.stderr.contains("0 of 1 messages came"), "{}", fewer.stderr);
    Ok(())
}

#[tokio::test]
async fn a_publisher_goes_on_at_the_next_server_or_says_how_far_it_came() -> Result<()> {
    let (first, second) = (Node::start(&[]).await?, Node::start(&[]).await?);
    let servers = format!("{}, {}", first.url("unix"), second.url("unix"));
    let mut moved = sinew_client::connect(second.url("unix")).await?.subscribe("b").await?;
    let mut moving = Running::start(&["pub", "b", "x", "--count", "300", "--rate", "100", "--server", &servers])?;
    let stays = ["pub", "a", "x", "--count", "10k", "--rate", "100", "--timeout", "1s", "--json"];
    let mut silent = Running::start(&[&stays[..], &["--server", &second.url("unix")]].concat())?;
    for node in [&first, &second] {
        node.metric_becomes("sinew_published_total", |published| published > 5.0).await?;
    }
    first.terminate().await?;
    // A message that crosses the node's goodbye cannot be confirmed, which the publisher reports with exit code 5.
    assert!(matches!(moving.end().await?, Some(0 | 5)));
    ensure!(futures::FutureExt::now_or_never(moved.next()).flatten().is_some(), "nothing reached the second node");
    signal(second.pid(), Signal::STOP)?;
    let counts = silent.json().await?;
    ensure!(counts["unknown"].as_u64() > Some(0), "{counts}");
    assert_eq!(silent.end().await?, Some(3));
    Ok(())
}
