//! A lone replica that has lost its index or was restored, and chunks without an object.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};
use sinew_tests::{Finished, Launch, Node, sinew, soon};

const ALONE: &[&str] = &["--mesh", "off"];
const POLL: Duration = Duration::from_millis(50);

async fn run(node: &Node, line: &str) -> Result<Finished> {
    let url = node.url("quic");
    sinew(&line.split(' ').chain(["--server", &url, "--json", "--timeout", "40s"]).collect::<Vec<_>>()).await
}

async fn ok(node: &Node, line: &str) -> Result<Vec<Value>> {
    run(node, line).await?.ok().with_context(|| line.to_owned())
}

async fn start_on_copy_of(files: &Path) -> Result<Node> {
    let launch = Launch::new(ALONE)?;
    let target = launch.data.path().join("store/0");
    fs::create_dir_all(&target)?;
    for file in fs::read_dir(files)? {
        let file = file?;
        fs::copy(file.path(), target.join(file.file_name()))?;
    }
    launch.start().await
}

async fn checkpoint(node: &Node) -> Result<()> {
    node.metric_becomes(r#"sinew_store_total{count="checkpoints"}"#, |count| count > 0.0).await.map(drop)
}

/// Deletes the tables, and recovers. Returns what the preview and the recovery agree on about the index.
async fn lose_index(node: Node) -> Result<(Node, Value)> {
    let (_, launch) = node.leave().await?;
    for file in fs::read_dir(launch.data.path().join("store/0"))? {
        let file = file?;
        if file.file_name().to_string_lossy().contains(".table-") {
            fs::remove_file(file.path())?;
        }
    }

    let node = launch.start().await?;
    let preview = run(&node, "store recover").await?.json()?.remove(0);
    let done = ok(&node, "store recover --force").await?.remove(0);
    ensure!(preview["index"] == done["index"] && done["lost"] == json!([]), "{preview} {done}");
    Ok((node, done["index"].clone()))
}

#[tokio::test]
#[ignore = "slow"]
async fn a_whole_log_rebuilds_a_lost_index() -> Result<()> {
    let node = Node::start(ALONE).await?;
    for line in
        ["kv put config/a 1", "queue push jobs done", "queue work jobs --exec true --count 1", "stream create bulk"]
    {
        ok(&node, line).await?;
    }
    ok(&node, "bench fill bulk --count 130 --size 512KiB --in-flight 4").await?;
    checkpoint(&node).await?;
    ok(&node, "queue push jobs open").await?;
    let value = ok(&node, "kv get config/a").await?;

    let (node, index) = lose_index(node).await?;
    ensure!(index == "rebuilt", "{index}");
    ensure!(ok(&node, "kv get config/a").await? == value);
    ensure!(ok(&node, "stream info jobs").await?[0]["messages"] == 1);
    ensure!(ok(&node, "stream info bulk").await?[0]["messages"] == 130);
    Ok(())
}

#[tokio::test]
async fn a_rewritten_log_yields_its_whole_batches_and_no_uncertain_value() -> Result<()> {
    let node = Node::start(ALONE).await?;
    ok(&node, "stream create orders").await?;
    ok(&node, "pub orders.new early --count 3 --level durable").await?;
    ok(&node, "stream purge orders --from-seq 1 --to-seq 1").await?;
    node.metric_becomes(r#"sinew_store_now{count="erasing"}"#, |erasing| erasing == 0.0).await?;
    for line in [
        "pub orders.new late --level durable",
        "kv put config/lock first",
        "kv put config/lock second --if-revision 1",
        "kv put config/color blue",
        "queue push jobs open",
    ] {
        ok(&node, line).await?;
    }

    let (node, index) = lose_index(node).await?;
    ensure!(index["refilled"][0] == json!({ "name": "orders", "had": 2, "has": 1 }), "{index}");
    let order = ok(&node, "sub orders.> --from first --count 1").await?.remove(0);
    ensure!(order["payload"] == "late" && order["seq"].as_u64() > Some(4), "{order}");
    ensure!(ok(&node, "kv get config/color").await?[0]["value"] == "blue");
    ensure!(run(&node, "kv get config/lock").await?.code != Some(0));
    ok(&node, "queue work jobs --exec true --count 1").await.map(drop)
}

#[tokio::test]
#[ignore = "slow"]
async fn restores_that_skip_ahead_give_no_revision_twice() -> Result<()> {
    let mut node = Node::start(ALONE).await?;
    let backup = tempfile::tempdir()?;
    ok(&node, "kv put config/a saved").await?;
    ok(&node, "queue push jobs saved").await?;
    ok(&node, &format!("store backup {} --data-dir {}", backup.path().display(), node.data_dir().display())).await?;
    let mut given = ok(&node, "kv put config/a lost").await?[0]["revision"].as_u64();

    for _ in 0..2 {
        node = start_on_copy_of(&backup.path().join("store/0")).await?;
        ok(&node, "store recover --force").await?;
        node = node.kill().await?.start().await?;

        let revision = ok(&node, "kv put config/a new --if-revision 1").await?[0]["revision"].as_u64();
        ensure!(revision > given, "{revision:?} after {given:?}");
        given = revision;
    }
    ok(&node, "queue push jobs new").await?;
    ok(&node, "queue work jobs --exec true --count 2").await.map(drop)
}

/// `tests/store-orphans` is from release 0.1.2. It has the object `kept`, a chunk of the upload `killed` that is as old,
/// and one of the upload `running` from the year 2126, where the log's time therefore stands.
#[tokio::test]
async fn only_chunks_without_an_object_or_an_upload_are_removed() -> Result<()> {
    let node = start_on_copy_of(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/store-orphans").as_ref()).await?;
    ok(&node, "store recover --force").await?;
    let client = sinew_client::connect(node.url("unix")).await?;

    let chunks = client.stream("OBJ_files").filter("$O.files.C.>");
    let removal = async {
        while chunks.topics().await?.iter().any(|row| row.topic.ends_with(".killed")) {
            tokio::time::sleep(POLL).await;
        }
        anyhow::Ok(())
    };
    soon("the removal", removal).await??;

    let objects = client.objects("files").await?;
    ensure!(objects.get("kept", Vec::new()).await?.is_some());
    try_join_all((0..4).map(|_| objects.put("kept", &b"racing"[..]))).await?;
    ensure!(objects.delete("kept").await?);

    let left = chunks.topics().await?;
    ensure!(matches!(&left[..], [row] if row.topic.ends_with(".running")), "{left:?}");
    Ok(())
}
