//! `sinew store` and the life of replicas, on real processes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use rustix::process::Signal;
use serde_json::Value;
use sinew_client::streams::{ReadEvent, Start};
use sinew_tests::{Cluster, Finished, Launch, Node, Running, signal, sinew, soon};

const ALONE: &[&str] = &["--mesh", "off"];

async fn run(node: &Node, line: &str) -> Result<Finished> {
    let url = node.url("quic");
    sinew(&line.split(' ').chain(["--server", &url, "--json", "--timeout", "40s"]).collect::<Vec<_>>()).await
}

async fn ok(node: &Node, line: &str) -> Result<Vec<Value>> {
    run(node, line).await?.ok().with_context(|| line.to_owned())
}

async fn fails(node: &Node, line: &str, text: &str) -> Result<Finished> {
    let finished = run(node, line).await?;
    ensure!(finished.code != Some(0) && finished.stderr.contains(text), "{line}: {finished:?}");
    Ok(finished)
}

async fn create(node: &Node, replicas: u8) -> Result<()> {
    ok(node, &format!("stream create orders --topics orders.> --replicas {replicas}")).await.map(drop)
}

async fn publish(node: &Node, text: &str) -> Result<()> {
    ok(node, &format!("pub orders.new {text} --level durable")).await.map(drop)
}

async fn holds(node: &Node, expected: &[&str]) -> Result<()> {
    let messages = ok(node, &format!("sub orders.> --from first --count {}", expected.len())).await?;
    ensure!(messages.iter().map(|message| &message["payload"]).eq(expected), "{messages:?}");
    Ok(())
}

/// Waits until the node's own replica has a message. One that is catching up passes reads to the leader.
async fn has_applied_one(node: &Node) -> Result<()> {
    node.metric_becomes(r#"sinew_stream_messages{stream="orders"}"#, |messages| messages == 1.0).await.map(drop)
}

async fn status_when(node: &Node, wanted: impl Fn(&Value) -> bool) -> Result<Value> {
    let mut status = Value::Null;
    let polling = async {
        loop {
            status = run(node, "store").await?.json()?.pop().unwrap_or_default();
            if wanted(&status) {
                return anyhow::Ok(());
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    soon("the status", polling).await.with_context(|| status.to_string())??;
    Ok(status)
}

fn replicas(status: &Value) -> impl Iterator<Item = &Value> {
    status["replicas"].as_array().into_iter().flatten()
}

/// Waits until exactly these roles are up. Returns the leader's id.
async fn roles(node: &Node, expected: &[&str]) -> Result<String> {
    let matches = |status: &Value| {
        let mut roles: Vec<_> = replicas(status).filter_map(|replica| replica["role"].as_str()).collect();
        roles.sort_unstable();
        roles == expected && replicas(status).all(|replica| replica["up"] == true)
    };
    let status = status_when(node, matches).await?;
    let leader = replicas(&status).find(|replica| replica["role"] == "leader").context("no leader")?;
    Ok(leader["node"].as_str().context("no id")?.to_owned())
}

const THREE: &[&str] = &["follower", "follower", "leader"];

fn take(nodes: &mut Vec<Node>, id: &str) -> Node {
    nodes.remove(nodes.iter().position(|node| node.id() == id).expect("a node of the test"))
}

fn files(data_dir: &Path) -> PathBuf {
    data_dir.join("store/0")
}

/// The first log file, its contents, and the position of a payload in it.
fn find_payload(launch: &Launch, payload: &str) -> Result<(PathBuf, Vec<u8>, usize)> {
    let path = files(launch.data.path()).join("0000000000000001.log");
    let bytes = fs::read(&path)?;
    let position =
        bytes.windows(payload.len()).position(|window| window == payload.as_bytes()).context("not stored")?;
    Ok((path, bytes, position))
}

/// Flips a bit of a stored payload.
fn corrupt(launch: &Launch, payload: &str) -> Result<()> {
    let (path, mut bytes, position) = find_payload(launch, payload)?;
    bytes[position] ^= 1;
    Ok(fs::write(path, bytes)?)
}

#[tokio::test]
#[ignore = "slow"]
async fn the_log_survives_a_killed_leader_a_drain_and_a_damaged_disk() -> Result<()> {
    let mut nodes = Cluster::joined(3, &[]).await?.nodes;
    // Simultaneous first streams must end up in one log.
    tokio::try_join!(create(&nodes[0], 3), ok(&nodes[1], "kv put config/a 1"), ok(&nodes[2], "queue push jobs a"))?;
    let leader = roles(&nodes[0], THREE).await?;
    publish(&nodes[1], "first-order").await?;
    let killed = take(&mut nodes, &leader).kill().await?;
    publish(&nodes[0], "second").await?;
    status_when(&nodes[0], |status| status["may_fail"] == 0).await?;
    fails(&nodes[0], &format!("store remove {}", nodes[1].id()), "is down").await?;
    nodes.push(killed.start().await?);

    let leader = roles(&nodes[2], THREE).await?;
    let (_, drained) = take(&mut nodes, &leader).leave().await?;
    publish(&nodes[0], "third").await?;
    corrupt(&drained, "first-order")?;
    let repaired = drained.start().await?;
    roles(&repaired, THREE).await?;
    ensure!(repaired.metric(r#"sinew_store_total{count="failures"}"#).await? >= 1.0);
    holds(&repaired, &["first-order", "second", "third"]).await
}

/// Leaves `orders` with "early" on three replicas, and "acknowledged" on the first two only. All are down. The second
/// one's files from before that message are in `old`.
async fn two_have_more(old: &Path) -> Result<[Launch; 3]> {
    let mut nodes = Cluster::joined(3, &[]).await?.nodes;
    create(&nodes[0], 3).await?;
    roles(&nodes[0], THREE).await?;
    publish(&nodes[0], "early").await?;
    try_join_all(nodes.iter().map(has_applied_one)).await?;
    holds(&nodes[2], &["early"]).await?;
    let absent = nodes.remove(2).leave().await?.1;
    let second = nodes.remove(1).leave().await?.1;
    copy_files(&files(second.data.path()), old)?;
    let second = second.start().await?;
    publish(&nodes[0], "acknowledged").await?;
    holds(&nodes[0], &["early", "acknowledged"]).await?;
    let second = second.kill().await?;
    Ok([nodes.remove(0).leave().await?.1, second, absent])
}

fn copy_files(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for file in fs::read_dir(from)? {
        let file = file?;
        fs::copy(file.path(), to.join(file.file_name()))?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_replica_that_has_lost_its_last_batch_waits_for_one_that_has_it() -> Result<()> {
    let [keeper, damaged, absent] = two_have_more(tempfile::tempdir()?.path()).await?;
    let (path, bytes, position) = find_payload(&damaged, "acknowledged")?;
    fs::write(path, &bytes[..position])?;
    let (damaged, absent) = (damaged.start().await?, absent.start().await?);
    status_when(&damaged, |status| status["problem"].to_string().contains("but it was synced up to")).await?;
    let keeper = keeper.start().await?;
    roles(&keeper, THREE).await?;
    publish(&absent, "last").await?;
    for node in [&keeper, &damaged, &absent] {
        holds(node, &["early", "acknowledged", "last"]).await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_directory_that_was_set_back_is_reported_and_the_lost_message_can_be_read() -> Result<()> {
    let old = tempfile::tempdir()?;
    let [keeper, set_back, absent] = two_have_more(old.path()).await?;
    fs::remove_dir_all(files(set_back.data.path()))?;
    copy_files(old.path(), &files(set_back.data.path()))?;
    let (set_back, absent) = (set_back.start().await?, absent.start().await?);
    publish(&absent, "other").await?;
    let keeper = keeper.start().await?;
    for node in [&keeper, &set_back, &absent] {
        status_when(node, |status| status["problem"].to_string().contains("differs from this one")).await?;
        fails(node, "store", "acknowledged writes are missing").await?;
    }
    holds(&keeper, &["early", "acknowledged"]).await?;
    fs::rename(files(keeper.data_dir()), keeper.data_dir().join("other-history"))?;
    roles(&absent, THREE).await?;
    status_when(&absent, |status| status["term"].is_u64() && status["problem"].is_null()).await?;
    holds(&keeper, &["early", "other"]).await
}

#[tokio::test]
async fn a_node_that_has_lost_its_files_is_ready_only_when_it_votes_again() -> Result<()> {
    let mut nodes = Cluster::joined(3, &[]).await?.nodes;
    create(&nodes[0], 3).await?;
    roles(&nodes[0], THREE).await?;
    let emptied = nodes.remove(2).leave().await?.1;
    fs::remove_dir_all(files(emptied.data.path()))?;
    let emptied = emptied.start().await?;
    let ready = async {
        loop {
            if let (200, report) = emptied.admin("/readyz").await? {
                return anyhow::Ok(serde_json::from_str::<Value>(&report)?);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let report = soon("readiness", ready).await??;
    ensure!(report["store"]["has_leader"] == true, "{report}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn no_log_is_created_while_a_bootstrap_node_is_silent() -> Result<()> {
    let unused = std::net::TcpListener::bind("127.0.0.1:0")?;
    let silent = format!("/ip4/127.0.0.1/tcp/{}", unused.local_addr()?.port());

    // Not `joined`, which waits for the stored topics: the silent node may have streams.
    let cluster = Cluster::start(2, &["--bootstrap", &silent]).await?;
    cluster.join().await?;

    let nodes = cluster.nodes;
    fails(&nodes[1], "kv put locks/x bob --if-revision 0", &format!("no answer from {silent}")).await?;
    ok(&nodes[1], "stream create orders --without all").await.map(drop)
}

#[tokio::test]
async fn a_worker_keeps_its_job_through_a_drain() -> Result<()> {
    let mut nodes = Cluster::joined(2, &[]).await?.nodes;
    let (replica, draining) = (nodes.remove(0), nodes.remove(0));
    create(&replica, 1).await?;
    publish(&draining, "job").await?;
    let client = sinew_client::connect(format!("{},{}", draining.url("unix"), replica.url("quic"))).await?;
    let consumer = client.stream("orders").consumer("once").max_deliveries(1);
    let mut worker = consumer.ack_wait(Duration::from_secs(600)).messages().await?;
    let job = soon("the job", worker.next()).await?.context("the worker has ended")?;
    draining.leave().await?;
    soon("the acknowledgement", job.ack().into_future()).await??;
    let consumer = &ok(&replica, "stream info orders").await?[0]["consumers"][0];
    ensure!(consumer["dead"] == 0 && consumer["pending"] == 0, "{consumer}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn replicas_that_stop_together_store_what_the_last_one_takes_from_its_clients() -> Result<()> {
    let mut nodes = Cluster::joined(3, &["--set", "drain_timeout=60s"]).await?.nodes;
    create(&nodes[0], 3).await?;
    let leader = roles(&nodes[0], THREE).await?;
    let (leader, other, last) = (take(&mut nodes, &leader), nodes.remove(0), nodes.remove(0));

    // An open call keeps the node's clients connected during its drain.
    let server = last.url("unix");
    let provider = Running::start(&["serve", "slow", "--echo", "--server", &server])?;
    last.knows("slow", 1).await?;
    signal(provider.pid(), Signal::STOP)?;
    let _calling =
        Running::start(&["call", "slow", "x", "--deadline", "60s", "--timeout", "60s", "--server", &server])?;
    last.metric_becomes(r#"sinew_calls_now{count="open"}"#, |open| open > 0.0).await?;
    let client = sinew_client::connect(&server).await?;
    for node in [&last, &other, &leader] {
        signal(node.pid(), Signal::TERM)?;
        let draining = async {
            while !node.admin("/readyz").await?.1.contains("draining") {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            anyhow::Ok(())
        };
        soon("the drain", draining).await??;
    }
    // Without each other to wait for, the two would be gone by now.
    tokio::time::sleep(Duration::from_secs(1)).await;
    client.publish("orders.new", "late").await?;
    client.flush().await?;
    signal(provider.pid(), Signal::CONT)?;

    let stopped = try_join_all([last, other, leader].map(Node::stopped)).await?;
    let nodes = try_join_all(stopped.into_iter().map(|(_, launch)| launch.start())).await?;
    holds(&nodes[0], &["late"]).await
}

#[tokio::test]
#[ignore = "slow"]
async fn replicas_are_added_replaced_and_removed() -> Result<()> {
    let nodes = Cluster::joined(4, &[]).await?.nodes;
    let [a, b, c, d] = &nodes[..] else { unreachable!() };
    fails(a, "store", "has no streams").await?;
    create(a, 1).await?;
    publish(d, "kept").await?;
    ensure!(!d.data_dir().join("store").exists());
    fails(d, &format!("store remove {}", a.id()), "last replica").await?;
    fails(d, "store add nobody", "not among the nodes that are up").await?;
    let added = ok(d, &format!("store add {}", b.id())).await?.remove(0);
    ensure!(added["wanted"] == 2 && replicas(&added).all(|replica| replica["up"] == true), "{added}");
    roles(d, &["leader", "spare"]).await?;
    fails(b, "store recover --force", "needs no recovery").await?;
    ok(b, &format!("store add {}", c.id())).await?;
    roles(d, THREE).await?;

    ok(b, &format!("store replace {} {}", a.id(), d.id())).await?;
    status_when(a, |_| !files(a.data_dir()).exists()).await?;
    roles(a, THREE).await?;
    ok(d, &format!("store remove {}", b.id())).await?;
    roles(d, &["leader", "spare"]).await?;
    ok(d, &format!("store remove {}", c.id())).await?;
    ensure!(roles(d, &["leader"]).await? == d.id());
    holds(a, &["kept"]).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_read_replica_takes_over_and_the_old_leader_returns_as_a_new_replica() -> Result<()> {
    let mut nodes = Cluster::joined(2, &[]).await?.nodes;
    let (first, second) = (nodes.remove(0), nodes.remove(0));
    create(&first, 3).await?;
    roles(&second, &["leader", "spare"]).await?;
    publish(&first, "before").await?;
    has_applied_one(&second).await?;
    holds(&second, &["before"]).await?;
    let lost = first.kill().await?;
    holds(&second, &["before"]).await?;
    let client = sinew_client::connect(second.url("unix")).await?;
    let mut reader = client.stream("orders").read(Start::Seq(2)).await?;
    ensure!(matches!(reader.next().await?, ReadEvent::Stale));
    ensure!(matches!(reader.next().await?, ReadEvent::CaughtUp));
    ok(&second, "store recover --force").await?;
    let mut ended = soon("the reader's end", reader.next()).await?;
    // The reader may notice the new leader before its fetch is refused.
    if matches!(ended, Ok(ReadEvent::Resumed)) {
        ended = soon("the reader's end", reader.next()).await?;
    }
    ensure!(ended.as_ref().is_err_and(|error| error.to_string().contains("was recovered")), "{ended:?}");
    publish(&second, "after").await?;
    let first = lost.start().await?;
    ensure!(roles(&second, &["leader", "spare"]).await? == second.id());
    ensure!(fs::read_dir(first.data_dir().join("store"))?.count() == 2, "the old files are kept");
    holds(&first, &["before", "after"]).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_single_node_reports_damage_and_its_backup_restores_everything() -> Result<()> {
    let (node, spare) = (Node::start(ALONE).await?, Launch::new(ALONE)?);
    create(&node, 1).await?;
    publish(&node, "first").await?;
    publish(&node, "second-order").await?;
    let backup = format!("store backup {} --data-dir {}", spare.data.path().display(), node.data_dir().display());
    ok(&node, &backup).await?;
    fails(&node, &backup, "already holds a backup").await?;

    let (_, stopped) = node.leave().await?;
    corrupt(&stopped, "second-order")?;
    let node = stopped.start().await?;
    status_when(&node, |status| status["problem"].to_string().contains("checksum mismatch")).await?;
    ensure!(node.admin("/readyz").await?.0 == 503);
    ensure!(fails(&node, "store recover", "nothing was changed").await?.json()?[0]["lost"][0].is_array());
    ok(&node, "store recover --force").await?;
    publish(&node, "third").await?;
    holds(&node, &["first", "third"]).await?;

    let restored = spare.start().await?;
    ok(&restored, "store recover --force").await?;
    holds(&restored, &["first", "second-order"]).await
}

#[tokio::test]
#[ignore = "slow"]
async fn deleted_messages_free_their_space_and_a_new_replica_copies_the_rest() -> Result<()> {
    let nodes = Cluster::joined(2, &[]).await?.nodes;
    create(&nodes[0], 1).await?;
    publish(&nodes[0], "kept").await?;
    let client = sinew_client::connect(nodes[0].url("unix")).await?;
    let (bucket, value) = (client.bucket("bulk").await?, vec![7; 512 << 10]);
    for _ in 0..132 {
        bucket.put("key", &value).await?;
    }
    status_when(&nodes[0], |status| status["bytes"].as_u64().is_some_and(|bytes| bytes < 8 << 20)).await?;
    ok(&nodes[0], &format!("store add {}", nodes[1].id())).await?;
    roles(&nodes[1], &["leader", "spare"]).await?;
    ensure!(nodes[1].metric(r#"sinew_store_total{count="copied_bytes"}"#).await? > 0.0);
    holds(&nodes[1], &["kept"]).await?;

    let vote = files(nodes[1].data_dir()).join("vote");
    fs::rename(files(nodes[1].data_dir()), nodes[1].data_dir().join("deleted"))?;
    status_when(&nodes[0], |_| vote.exists()).await?;
    holds(&nodes[1], &["kept"]).await
}

#[tokio::test]
#[ignore = "slow"]
async fn no_second_log_appears_while_the_only_replica_is_shut_down() -> Result<()> {
    let mut nodes = Cluster::joined(3, &[]).await?.nodes;
    let (replica, other) = (nodes.remove(2), nodes.remove(1));
    create(&replica, 1).await?;
    status_when(&replica, |_| other.data_dir().join("replicas.json").exists()).await?;
    replica.leave().await?;
    let other = other.leave().await?.1.start().await?;
    fails(&other, "stream create second", "may already hold").await?;
    ensure!(run(&other, "store").await?.code == Some(5));
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_inspected_backup_does_not_replace_the_live_log() -> Result<()> {
    let mut nodes = Cluster::joined(2, &[]).await?.nodes;
    let (live, (_, joining)) = (nodes.remove(0), nodes.remove(0).leave().await?);
    let inspecting = Launch::new(ALONE)?;
    ok(&live, "stream create orders --without all").await?;
    ok(&live, &format!("store backup {} --data-dir {}", inspecting.data.path().display(), live.data_dir().display()))
        .await?;
    publish(&live, "newer").await?;
    let inspecting = inspecting.start().await?;
    ok(&inspecting, "store recover --force").await?;
    let joined = Launch { data: inspecting.leave().await?.1.data, ..joining }.start().await?;
    status_when(&live, |_| !files(joined.data_dir()).exists()).await?;
    holds(&live, &["newer"]).await
}

/// `tests/store-format-1.1` has the files of a lone replica after `kill -9`. It is never regenerated.
#[tokio::test]
async fn files_of_format_1_1_are_read() -> Result<()> {
    let (launch, sample) = (Launch::new(ALONE)?, concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/store-format-1.1"));
    copy_files(sample.as_ref(), &files(launch.data.path()))?;
    let node = launch.start().await?;
    // The files are of a node with another identity.
    ensure!(ok(&node, "store recover --force").await?[0]["lost"] == Value::Array(Vec::new()));
    holds(&node, &["first", "second"]).await
}

/// `tests/store-format-1` is never regenerated: see `docs/internals/store-format.md`.
#[tokio::test]
async fn files_of_format_1_are_read() -> Result<()> {
    let launch = Launch::new(ALONE)?;
    copy_files(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/store-format-1").as_ref(), &files(launch.data.path()))?;
    let node = launch.start().await?;
    ensure!(ok(&node, "store recover --force").await?[0]["lost"] == Value::Array(Vec::new()));
    holds(&node, &["compacted", "sealed", "active"]).await
}

/// A node with the messages of `tests/store-format-1.1`, whose log had the first format until this recovery.
async fn with_old_log(launch: Launch) -> Result<Node> {
    copy_files(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/store-format-1.1").as_ref(), &files(launch.data.path()))?;
    let node = launch.start().await?;
    ok(&node, "store recover --force").await?;
    Ok(node)
}

#[tokio::test]
async fn a_recovered_old_log_switches_by_itself_and_takes_a_series() -> Result<()> {
    let node = with_old_log(Launch::new(ALONE)?).await?;
    ensure!(ok(&node, "store").await?[0]["format"] == 9);
    let builder = sinew_client::Client::builder().server(node.url("tls"));
    let client = builder.stream_timeout(sinew_tests::PATIENCE).connect().await?;

    try_join_all(["a", "b", "c"].map(|name| client.message(format!("orders.{name}")).payload(name).durable())).await?;
    holds(&node, &["first", "second", "a", "b", "c"]).await
}

fn tables(data_dir: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let paths = fs::read_dir(files(data_dir))?.map(|file| Ok(file?.path())).collect::<Result<Vec<_>>>()?;
    Ok(paths.into_iter().filter(|path| path.extension().is_some_and(|own| own == extension)).collect())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_lone_replica_switches_its_format_and_survives_a_damaged_copy_of_its_index() -> Result<()> {
    let node = with_old_log(Launch::new(ALONE)?).await?;
    publish(&node, "third").await?;
    let major_version = |data_dir: &Path| fs::read(files(data_dir).join("state-a")).map(|bytes| bytes[8]);
    ensure!(ok(&node, "store").await?[0]["format"] == 9);
    status_when(&node, |_| major_version(node.data_dir()).is_ok_and(|major| major == 2)).await?;
    publish(&node, "fourth").await?;

    let (launch, all) = (node.kill().await?, ["first", "second", "third", "fourth"]);
    let damaged = tables(launch.data.path(), "table-a")?;
    ensure!(!damaged.is_empty());
    for path in &damaged {
        fs::write(path, vec![0; fs::read(path)?.len()])?;
    }
    let node = launch.start().await?;
    holds(&node, &all).await?;
    node.metric_becomes(r#"sinew_store_total{count="index_repairs"}"#, |repairs| repairs > 0.0).await?;

    let restored = Launch::new(ALONE)?;
    ok(&node, &format!("store backup {} --data-dir {}", restored.data.path().display(), node.data_dir().display()))
        .await?;
    let restored = restored.start().await?;
    ok(&restored, "store recover --force").await?;
    holds(&restored, &all).await
}

#[tokio::test]
#[ignore = "slow"]
async fn new_replicas_copy_the_index_of_an_old_log() -> Result<()> {
    let mut nodes = Cluster::joined(3, &[]).await?.nodes;
    let first = with_old_log(nodes.remove(0).leave().await?.1).await?;
    let (second, third) = (nodes.remove(0), nodes.remove(0));
    sinew_tests::join(&[&first, &second, &third]).await?;
    ok(&first, &format!("store add {}", second.id())).await?;
    roles(&first, &["leader", "spare"]).await?;
    ensure!(ok(&third, "store upgrade").await?[0]["format"] == 10);

    ok(&first, &format!("store add {}", third.id())).await?;
    roles(&third, THREE).await?;
    first.kill().await?;
    publish(&second, "third").await?;
    holds(&third, &["first", "second", "third"]).await
}

/// `tests/store-format-2` is never regenerated. Its stream, bucket, queue and id are all in its tables.
#[tokio::test]
async fn files_of_format_2_are_read() -> Result<()> {
    let launch = Launch::new(ALONE)?;
    copy_files(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/store-format-2").as_ref(), &files(launch.data.path()))?;
    let node = launch.start().await?;
    ensure!(ok(&node, "store recover --force").await?[0]["lost"] == Value::Array(Vec::new()));
    ok(&node, "pub orders.new again --level durable --id one").await?;
    publish(&node, "third").await?;
    holds(&node, &["first", "second", "third"]).await?;
    ensure!(ok(&node, "sub orders.> --consumer billing --count 1").await?[0]["payload"] == "second");
    ensure!(ok(&node, "kv get config/color").await?[0]["value"] == "blue");
    let jobs = ok(&node, "stream info jobs").await?.remove(0);
    ensure!(jobs["messages"] == 2 && jobs["consumers"][0]["retrying"] == 1, "{jobs}");
    Ok(())
}

/// `tests/store-erasures` is never regenerated. One of its messages is erased, and another is deleted and not erased yet.
#[tokio::test]
async fn files_with_erasures_are_read() -> Result<()> {
    let launch = Launch::new(ALONE)?;
    copy_files(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/store-erasures").as_ref(), &files(launch.data.path()))?;
    let has_secret = |data_dir: &Path| -> Result<bool> {
        let logs = tables(data_dir, "log")?.into_iter().flat_map(fs::read);
        Ok(logs.into_iter().any(|bytes| String::from_utf8_lossy(&bytes[..bytes.len().min(65_536)]).contains("secret")))
    };
    ensure!(has_secret(launch.data.path())?);
    let node = launch.start().await?;
    ensure!(ok(&node, "store recover --force").await?[0]["lost"] == Value::Array(Vec::new()));
    holds(&node, &["first", "second", "third"]).await?;
    status_when(&node, |_| has_secret(node.data_dir()).is_ok_and(|has| !has)).await?;
    Ok(())
}
