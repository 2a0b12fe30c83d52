//! The cluster of `docker-compose.yml`, in containers of the binary under test.

use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};
use sinew_system_tests::Compose;
use sinew_tests::{Peer, Running, signal, sinew, soon};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const NODES: usize = 5;

/// The ports for NATS, MQTT and HTTP that the first three nodes publish.
const PORTS: [[u16; 3]; 3] = [[4222, 1883, 4700], [4232, 1892, 4702], [4233, 1893, 4703]];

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

/// Publishes through a node as soon as the subscriber is back, which must then get the message.
async fn still_receives(subscriber: &mut Running, identity: &str, through: usize, payload: &str) -> Result<()> {
    let server = Compose::server(through);
    let arguments = ["pub", "survivor", payload, "--json", "--server", &server, "--identity", identity];
    let publishing = async {
        loop {
            let published = sinew(&arguments).await?.ok()?;
            if published.first().context("a result")?["delivered"] == 1 {
                return anyhow::Ok(());
            }
        }
    };
    soon("the return of the subscriber", publishing).await??;

    // Notices of the reconnect have no payload.
    while subscriber.json().await?["payload"] != payload {}
    Ok(())
}

/// Without asking for replicas. Each stop must also end well, and be known to the others. A subscriber that has only the
/// addresses of its identity file goes on.
async fn keys_work_without_any_one_node(compose: &Compose, identity: &str) -> Result<()> {
    let ask = async |number: usize, line: &str| {
        let server = Compose::server(number);
        let flags = ["--json", "--timeout=40s", "--server", &server, "--identity", identity];
        let words: Vec<_> = line.split(' ').chain(flags).collect();
        sinew(&words).await?.ok()?.pop().context("a result")
    };
    ask(1, "kv put config/stopped 0").await?;

    // Without discovery, because Docker Desktop has no route to the containers' own addresses.
    let arguments = ["sub", "survivor", "--settle", "--json", "--no-discovery", "--identity", identity];
    let mut survivor = Running::start(&arguments)?;
    survivor.ready().await?;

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
        still_receives(&mut survivor, identity, others[0], &service).await?;

        compose.run(&["start", &service])?;
        Compose::sees(stopped, |peers| up(peers) == NODES - 1).await?;
        compose.becomes(&container, "{{.State.Health.Status}}", |status| status == "healthy").await?;
    }

    let status = ask(1, "store").await?;
    ensure!(status["replicas"].as_array().map(Vec::len) == Some(3), "{status}");
    Ok(())
}

/// Waits until the demo's last publisher and one of its services work.
async fn demo_runs(compose: &Compose) -> Result<()> {
    compose.succeeds_inside("node3", &["sub", "demo-sensors.press.cycles", "--count=1", "--timeout=2s"]).await?;

    let answer = compose.succeeds_inside("node3", &["call", "demo-text.upper", "hello"]).await?;
    ensure!(answer.trim() == "HELLO", "the demo answered {answer:?}");
    Ok(())
}

/// Sends a request to a published port, and waits until the answer contains `expected`.
async fn answers(port: u16, request: &[u8], expected: &[u8]) -> Result<()> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    stream.write_all(request).await?;

    let mut answer = Vec::new();
    while !answer.windows(expected.len()).any(|part| part == expected) {
        let read = soon("an answer", stream.read_buf(&mut answer)).await??;
        ensure!(read > 0, "port {port} answered {:?}", String::from_utf8_lossy(&answer));
    }
    Ok(())
}

/// The CONNECT packet of MQTT 3.1.1 for the user `console`, with a clean session and no client id.
fn mqtt_connect(password: &str) -> Result<Vec<u8>> {
    let mut body = b"\0\x04MQTT\x04\xc2\0\x3c\0\0\0\x07console".to_vec();
    body.extend(u16::try_from(password.len())?.to_be_bytes());
    body.extend(password.bytes());
    ensure!(body.len() < 128, "the length must fit into one byte");

    Ok([&[0x10, body.len() as u8], &body[..]].concat())
}

/// Logs in on each published port with the login in the demo's log.
async fn login_works_on_all_ports(log: &str) -> Result<()> {
    let field = |name: &str| {
        let mut words = log.split_whitespace().skip_while(|word| *word != name);
        words.nth(1).with_context(|| format!("no {name} in {log:?}"))
    };
    let password = field("password")?;
    let token = field("token")?;

    for (number, [nats, mqtt, http]) in (1..).zip(PORTS) {
        let connect = json!({ "user": "console", "pass": password });
        answers(nats, format!("CONNECT {connect}\r\nPING\r\n").as_bytes(), b"PONG").await?;

        answers(mqtt, &mqtt_connect(password)?, &[0x20, 2, 0, 0]).await?;

        // With the host name that other containers use.
        let headers = format!("Host: node{number}:4700\r\nAuthorization: Bearer {token}\r\nConnection: close");
        answers(http, format!("GET /whoami HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes(), b"HTTP/1.1 200").await?;
    }
    Ok(())
}

/// Begins with the demo and three added nodes.
async fn survives_daily_use(compose: &Compose) -> Result<()> {
    demo_runs(compose).await?;
    let first_log = compose.run(&["logs", "--no-color", "--no-log-prefix", "demo"])?;

    // The names and topics of the manual are free.
    compose.inside("node1", &["stream", "create", "orders", "--topics", "orders.>"])?;
    compose.inside("node1", &["pub", "orders.new", "7", "--level", "durable"])?;

    compose.run(&["up", "--detach", "--no-build", "--no-deps", "--scale", "more=1", "more"])?;
    Compose::sees(1, |peers| up(peers) == NODES).await?;

    compose.run(&["restart"])?;
    for number in 1..=NODES {
        Compose::sees(number, |peers| up(peers) == NODES).await?;
    }
    demo_runs(compose).await?;
    login_works_on_all_ports(&first_log).await?;

    let replay = ["sub", "orders.>", "--from", "first", "--no-follow", "--quiet"];
    let orders = compose.succeeds_inside("node1", &replay).await?;
    ensure!(orders == "7\n", "the stream has {orders:?}");

    compose.run(&["down", "--volumes"])?;
    let left = compose.containers_and_volumes()?;
    ensure!(left.is_empty(), "`down` has left {left:?}");

    compose.run(&["up", "--detach", "--no-build"])?;
    Compose::sees(1, |peers| up(peers) == NODES - 1).await?;
    demo_runs(compose).await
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
    let grant = "run --rm -T operator grant me --everything --at 127.0.0.1:4401,127.0.0.1:4402,127.0.0.1:4403 --out -";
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

    // Three more, and the demo.
    compose.run(&["up", "--detach", "--no-build", "--scale", "more=3"])?;
    ensure!(compose.containers("more")?.len() == 3);
    for &number in &all {
        Compose::sees(number, |peers| up(peers) == NODES - 1 + 3).await?;
    }
    messages_go_everywhere(identity_file, &all, &all, "grown").await?;

    survives_daily_use(&compose).await?;

    // Last, so that a slow machine does not hide the other results.
    ensure!(first_took <= JOINED, "the first messages took {first_took:?}, allowed are {JOINED:?}");
    ensure!(took <= BACK, "the restart took {took:?}, allowed are {BACK:?}");
    Ok(())
}
