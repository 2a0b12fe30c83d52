//! The cluster of `docker-compose.yml`, in containers of nothing but the binary.

use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;
use sinew_system_tests::Compose;
use sinew_tests::{Peer, Running, signal, sinew};

const NODES: usize = 5;

/// How long after the last ready line a message from any node must reach any other.
const JOINED: Duration = Duration::from_secs(2);

/// How long a node that was killed may take until it works again, from the moment Docker has started it.
const BACK: Duration = Duration::from_secs(5);

fn up(peers: &[Peer]) -> usize {
    peers.iter().filter(|peer| peer.is_up()).count()
}

/// A message from each of these nodes to each.
async fn messages_go_everywhere(identity: &str, from: &[usize], to: &[usize], topic: &str) -> Result<()> {
    let count = from.len().to_string();
    let mut subscribers = Vec::new();
    for &number in to {
        let server = Compose::server(number);
        let arguments =
            ["sub", topic, "--settle", "--count", &count, "--json", "--server", &server, "--identity", identity];
        subscribers.push(Running::start(&arguments)?);
    }
    for subscriber in &mut subscribers {
        subscriber.ready().await?;
    }
    for &number in from {
        let server = Compose::server(number);
        let published =
            sinew(&["pub", topic, &number.to_string(), "--json", "--server", &server, "--identity", identity])
                .await?
                .ok()?;
        let matched = published.first().context("a result")?["matched"].as_u64();
        ensure!(matched == Some(to.len() as u64), "node {number} knows {matched:?} subscribers of {}", to.len());
    }
    for subscriber in &mut subscribers {
        let mut heard = Vec::new();
        for _ in from {
            let payload = subscriber.json().await?["payload"].as_str().context("a payload")?.parse::<usize>()?;
            heard.push(payload);
        }
        heard.sort_unstable();
        ensure!(heard == from, "{heard:?} arrived, {from:?} were sent");
    }
    Ok(())
}

/// Without asking for replicas. Each stop must also end well, and be known to the others.
async fn keys_work_without_any_one_node(compose: &Compose, identity: &str) -> Result<()> {
    let ask = async |number: usize, line: &str| {
        let server = Compose::server(number);
        let flags = ["--json", "--timeout=40s", "--server", &server, "--identity", identity];
        let words: Vec<_> = line.split(' ').chain(flags).collect();
        sinew(&words).await?.ok()?.pop().context("a result")
    };
    ask(1, "kv put config/stopped 0").await?;

    for stopped in 1..=NODES {
        let service = format!("node{stopped}");
        let container = compose.container(&service)?;
        compose.run(&["stop", &service])?;
        ensure!(compose.inspect(&container, "{{.State.ExitCode}}")? == "0");

        let others: Vec<usize> = (1..=NODES).filter(|number| *number != stopped).collect();
        for &number in &others {
            Compose::sees(number, |peers| up(peers) == NODES - 2).await?;
            let entry = ask(number, "kv get config/stopped").await?;
            ensure!(entry["value"].as_str() == Some(&(stopped - 1).to_string()), "without {service}: {entry}");
        }
        for &number in &others {
            ask(number, &format!("kv put config/stopped {stopped}")).await?;
        }
        messages_go_everywhere(identity, &others, &others, &format!("without.{service}")).await?;

        compose.run(&["start", &service])?;
        Compose::sees(stopped, |peers| up(peers) == NODES - 1).await?;
        compose.becomes(&container, "{{.State.Health.Status}}", |status| status == "healthy").await?;
    }

    let status = ask(1, "store").await?;
    ensure!(status["replicas"].as_array().map(Vec::len) == Some(3), "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn five_containers_are_a_mesh_that_mends_itself_and_grows() -> Result<()> {
    let all: Vec<usize> = (1..=NODES).collect();
    let mut compose = Compose::up()?;
    let begun = Instant::now();
    let mut ready = begun;
    for number in &all {
        let since = compose.ready_since(&format!("node{number}")).await?;
        ready = ready.max(Instant::now() - since);
    }
    for &number in &all {
        Compose::sees(number, |peers| up(peers) == NODES - 1).await?;
    }
    let joined = ready.elapsed();
    let mut file = tempfile::NamedTempFile::new()?;
    let grant = "run --rm -T operator grant me --everything --at 127.0.0.1:4401 --out -";
    file.write_all(compose.run(&grant.split(' ').collect::<Vec<_>>())?.as_bytes())?;
    let (identity_file, granted) = (file.path().to_str().context("a plain path")?, Instant::now());
    messages_go_everywhere(identity_file, &all, &all, "fresh").await?;
    // Without the time that Compose takes to run the operator's container.
    let first_took = joined + granted.elapsed();
    println!("a message went from any node to any other {:.2} s after the last ready line", first_took.as_secs_f64());
    compose.started()?;
    let containers =
        all.iter().map(|number| compose.container(&format!("node{number}"))).collect::<Result<Vec<_>>>()?;
    for container in &containers {
        compose.becomes(container, "{{.State.Health.Status}}", |status| status == "healthy").await?;
    }
    let listed = compose.inside("node3", &["peers", "--json"])?;
    ensure!(listed.lines().count() == NODES - 1, "{listed}");
    compose.inside("node3", &["pub", "inside", "x"])?;
    let stranger = sinew(&["pub", "outside", "x", "--server", &Compose::server(1)]).await?;
    ensure!(stranger.code == Some(6), "{stranger:?}");

    // A crash: Docker starts it again, and its volume says who it is.
    let identity = Compose::api(2, "/api/v1/node").await?;
    let pid = compose.inspect(&containers[1], "{{.State.Pid}}")?;
    let begun = compose.inspect(&containers[1], "{{.State.StartedAt}}")?;
    signal(pid.parse()?, Signal::KILL)?;
    compose.becomes(&containers[1], "{{.State.StartedAt}}", |now| now != begun).await?;
    let restarted = Instant::now();
    Compose::sees(2, |peers| up(peers) == NODES - 1).await?;
    messages_go_everywhere(identity_file, &all, &all, "back").await?;
    let took = restarted.elapsed();
    println!("a killed container works again {:.2} s after its restart", took.as_secs_f64());
    let same = |view: &Value| view["node"].clone();
    ensure!(same(&Compose::api(2, "/api/v1/node").await?) == same(&identity), "it came back as somebody else");

    keys_work_without_any_one_node(&compose, identity_file).await?;

    // Three more.
    compose.run(&["up", "--detach", "--no-build", "--scale", "more=3", "--scale=demo=0"])?;
    ensure!(compose.containers("more")?.len() == 3);
    for &number in &all {
        Compose::sees(number, |peers| up(peers) == NODES - 1 + 3).await?;
    }
    messages_go_everywhere(identity_file, &all, &all, "grown").await?;

    // Last, so that a slow machine does not hide the other results.
    ensure!(first_took <= JOINED, "the first messages took {first_took:?}, allowed are {JOINED:?}");
    ensure!(took <= BACK, "the restart took {took:?}, allowed are {BACK:?}");
    Ok(())
}
