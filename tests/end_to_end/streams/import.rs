//! `sinew stream import` of another store's directory, and of a backup.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use sinew_client::Client;
use sinew_client::streams::{ReadEvent, Start, StreamConfig};
use sinew_tests::{Finished, Launch, Node, sinew};

use super::support::{connect, orders, store, take};

async fn run(node: &Node, from: &Path, words: &[&str]) -> Result<Finished> {
    let url = node.url("tls");
    sinew(
        &[&["stream", "import", &from.to_string_lossy(), "--json", "--timeout=40s", "--server", &url], words].concat(),
    )
    .await
}

async fn import(node: &Node, from: &Path, words: &[&str], code: i32) -> Result<Vec<Value>> {
    let finished = run(node, from, words).await?;
    ensure!(finished.code == Some(code), "{finished:?}");
    finished.json()
}

async fn payloads(client: &Client, stream: &str) -> Result<Vec<String>> {
    let mut reader = client.stream(stream).read(Start::First).await?;
    let mut payloads = Vec::new();
    loop {
        match reader.next().await? {
            ReadEvent::Message(message) => payloads.push(String::from_utf8(message.payload().to_vec())?),
            ReadEvent::CaughtUp => return Ok(payloads),
            _ => {}
        }
    }
}

fn changed_at(data_dir: &Path) -> Result<BTreeMap<PathBuf, SystemTime>> {
    let mut times = BTreeMap::new();
    for entry in data_dir.join("store/0").read_dir()? {
        let entry = entry?;
        times.insert(entry.path(), entry.metadata()?.modified()?);
    }
    Ok(times)
}

#[tokio::test]
#[ignore = "slow"]
async fn another_store_is_added_once_and_overwrites_nothing() -> Result<()> {
    let (loser, there) = orders().await?;
    let (winner, here) = orders().await?;
    for (client, side) in [(&there, "there"), (&here, "here")] {
        store(client, "orders.new", side).await?;
        client.queue("jobs").await?.push(side).await?;
        for (key, value) in [("both", side), ("equal", "1"), (side, "own")] {
            client.bucket("config").await?.put(key, value).await?;
            client.objects("files").await?.put(key, value.repeat(50_000).as_bytes()).await?;
        }
    }

    let mut worker = there.queue("jobs").await?.messages().await?;
    take(&mut worker).await?.term().await?;
    there.queue("jobs").await?.push("later").delay(Duration::from_secs(3_600)).await?;
    there.queue("jobs").await?.push("open").await?;
    let loser = loser.kill().await?;
    let files = changed_at(loser.data.path())?;

    let mut worker = here.queue("jobs").await?.messages().await?;
    for jobs in [&["here", "open"][..], &[]] {
        let rows = import(&winner, loser.data.path(), &[], 1).await?;
        let conflicts = rows.iter().filter(|row| row["event"] == "conflict");
        let conflicts: Vec<_> = conflicts.map(|row| [&row["name"], &row["key"]]).collect();
        assert_eq!(conflicts, [["OBJ_files", "both"], ["config", "both"]]);
        assert!(rows.iter().all(|row| row["event"] == "conflict" || row["missing"] == 0), "{rows:?}");

        for expected in jobs {
            let job = take(&mut worker).await?;
            assert_eq!(job.payload(), expected);
            job.ack().await?;
        }
        assert_eq!(payloads(&here, "jobs").await?, ["later"]);
        assert_eq!(payloads(&here, "dead-letters").await?, ["there"]);
        assert_eq!(payloads(&here, "orders").await?, ["here", "there"]);
        assert_eq!(payloads(&here, "config").await?, ["here", "1", "own", "own"]);
    }

    for (name, value) in [("both", "here"), ("there", "own")] {
        let mut content = Vec::new();
        here.objects("files").await?.get(name, &mut content).await?;
        assert!(content == value.repeat(50_000).as_bytes());
    }
    assert_eq!(changed_at(loser.data.path())?, files);
    Ok(())
}

#[tokio::test]
async fn a_removed_stream_returns_from_a_backup_with_its_numbers_and_consumers() -> Result<()> {
    let (node, client) = orders().await?;
    for payload in ["purged", "done", "open", "purged"] {
        store(&client, &format!("orders.{payload}"), payload).await?;
    }
    let stream = client.stream("orders");
    stream.clone().filter("orders.purged").purge().await?;
    let mut worker = stream.consumer("billing").messages().await?;
    take(&mut worker).await?.ack().await?;
    let original = stream.get(3).await?.context("not stored")?;

    let mut config = StreamConfig::bucket("config");
    config.keep_last = Some(5);
    client.create_stream(config).await?;
    for value in ["old", "new"] {
        client.bucket("config").await?.put("a", value).await?;
    }

    let backup = tempfile::tempdir()?;
    let backup = backup.path();
    sinew(&["store", "backup", &backup.to_string_lossy(), "--json", "--data-dir", &node.data_dir().to_string_lossy()])
        .await?
        .ok()?;
    assert!(import(&node, backup, &[], 0).await?.iter().all(|row| row["copied"] == 0));

    stream.purge().await?;
    assert_eq!(import(&node, backup, &["orders"], 1).await?[0]["missing"], 2);

    stream.remove().await?;
    client.stream("config").remove().await?;
    import(&node, backup, &["--dry-run"], 0).await?;
    assert_eq!(import(&node, backup, &["orders"], 0).await?[0]["copied"], 2);
    assert!(client.stream("config").info().await.is_err());

    let mut worker = stream.consumer("billing").messages().await?;
    let next = take(&mut worker).await?;
    assert_eq!((next.seq(), next.time(), next.publisher()), (3, original.time(), original.publisher()));
    assert_eq!(store(&client, "orders.new", "new").await?, 5);

    import(&node, backup, &["config"], 0).await?;
    assert_eq!(payloads(&client, "config").await?, ["old", "new"]);

    assert!(run(&node, backup, &["order"]).await?.stderr.contains("nothing named order"));
    assert!(run(&node, &backup.join("typo"), &[]).await?.stderr.contains("cannot read"));
    Ok(())
}

#[tokio::test]
async fn an_import_stops_before_it_pushes_messages_out_and_continues_later() -> Result<()> {
    let (loser, there) = orders().await?;
    for payload in ["a", "a", "b"] {
        store(&there, "orders.new", payload).await?;
    }

    let (winner, here) = orders().await?;
    let mut config = StreamConfig::new("orders", ["orders.>"]);
    config.keep_count = Some(2);
    here.update_stream(config.clone()).await?;
    store(&here, "orders.new", "own").await?;

    let loser = loser.kill().await?;
    assert_eq!(import(&winner, loser.data.path(), &[], 1).await?[0]["event"], "failed");
    assert_eq!(payloads(&here, "orders").await?, ["own", "a"]);

    config.keep_count = None;
    here.update_stream(config).await?;
    store(&here, "orders.new", "between").await?;
    let winner = winner.kill_and_restart(&[]).await?;
    assert_eq!(import(&winner, loser.data.path(), &[], 0).await?[0]["messages"], 3);

    let here = connect(&winner).await?;
    assert_eq!(payloads(&here, "orders").await?, ["own", "a", "between", "a", "b"]);
    Ok(())
}

/// `tests/store-imports` is the backup of a log that has imported `store-format-1.1` and `store-format-1`. It is never
/// regenerated.
#[tokio::test]
async fn stored_imports_and_their_positions_are_read() -> Result<()> {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests");
    let launch = Launch::new(&["--mesh", "off"])?;
    let files = launch.data.path().join("store/0");
    std::fs::create_dir_all(&files)?;
    for file in samples.join("store-imports").read_dir()? {
        let file = file?;
        std::fs::copy(file.path(), files.join(file.file_name()))?;
    }

    let node = launch.start().await?;
    sinew(&["store", "recover", "--force", "--json", "--server", &node.url("tls")]).await?.ok()?;
    for source in ["store-format-1.1", "store-format-1", "store-imports"] {
        assert_eq!(import(&node, &samples.join(source), &[], 0).await?[0]["copied"], 0);
    }
    assert_eq!(payloads(&connect(&node).await?, "orders").await?, ["first", "second", "compacted", "sealed", "active"]);
    Ok(())
}

async fn back_up(node: &Node, to: &Path) -> Result<()> {
    sinew(&["store", "backup", &to.to_string_lossy(), "--json", "--data-dir", &node.data_dir().to_string_lossy()])
        .await?
        .ok()?;
    Ok(())
}

/// A node that has recovered from a backup of `node`.
async fn restored(node: &Node) -> Result<Node> {
    let launch = Launch::new(&["--mesh", "off"])?;
    back_up(node, launch.data.path()).await?;

    let node = launch.start().await?;
    sinew(&["store", "recover", "--force", "--json", "--server", &node.url("tls")]).await?.ok()?;
    Ok(node)
}

#[tokio::test]
#[ignore = "slow"]
async fn backups_from_before_and_after_a_recovery_bring_each_message_once_in_either_order() -> Result<()> {
    let (old, client) = orders().await?;
    store(&client, "orders.new", "both").await?;
    let new = restored(&old).await?;
    store(&client, "orders.new", "lost").await?;
    store(&connect(&new).await?, "orders.new", "later").await?;

    let before = tempfile::tempdir()?;
    let after = tempfile::tempdir()?;
    back_up(&old, before.path()).await?;
    back_up(&new, after.path()).await?;

    for backups in [[&before, &after, &before], [&after, &before, &after]] {
        let (node, here) = orders().await?;
        for backup in backups {
            import(&node, backup.path(), &[], 0).await?;
        }

        let mut stored = payloads(&here, "orders").await?;
        stored.sort();
        assert_eq!(stored, ["both", "later", "lost"]);
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_key_that_is_deleted_there_and_alive_here_is_a_conflict() -> Result<()> {
    let (old, client) = orders().await?;
    let bucket = client.bucket("config").await?;
    for key in ["a", "b", "c"] {
        bucket.put(key, "1").await?;
    }
    let node = restored(&old).await?;

    bucket.delete("a").await?;
    bucket.purge("b").await?;
    bucket.put("never-here", "1").await?;
    bucket.delete("never-here").await?;
    let backup = tempfile::tempdir()?;
    back_up(&old, backup.path()).await?;

    let rows = import(&node, backup.path(), &["config"], 1).await?;
    let conflicts: Vec<_> = rows.iter().filter_map(|row| row["key"].as_str()).collect();
    assert_eq!(conflicts, ["a", "b"]);

    let here = connect(&node).await?;
    for key in conflicts {
        here.bucket("config").await?.delete(key).await?;
    }
    import(&node, backup.path(), &["config"], 0).await?;
    Ok(())
}
