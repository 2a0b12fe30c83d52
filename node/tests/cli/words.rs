//! Commands say what really happened, and answer what was typed wrong. Who sits at a terminal gets advice, scripts don't.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use sinew_tests::{Node, Running, Terminal, binary, program, sinew, soon};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

/// Runs a command that is wrong, and gives what it says about that.
async fn refused(arguments: &[&str]) -> Result<String> {
    let run = sinew(arguments).await?;
    ensure!(run.code == Some(2) && run.stdout.is_empty(), "{arguments:?}: {:?} {}{}", run.code, run.stdout, run.stderr);
    Ok(run.stderr)
}

#[tokio::test]
async fn what_can_not_be_meant_is_refused_before_anybody_is_asked() -> Result<()> {
    let long = "r".repeat(65);
    // Where nobody is: an attempt to connect would be exit code 5.
    let nowhere = ["--server", "unix:///nowhere/sinew.sock"];
    for (arguments, words) in [
        (&["pub", "cfg.b", "--retain"][..], &["pass '-' to read it from standard input", "--clear"][..]),
        (&["pub", "a", "1", "--realm", &long], &["realm is 65 bytes long, the limit is 64"]),
        (&["pub", "a", "1", "--level", "acked", "--timeout", "10m"], &["--timeout 10m", "5m at most"]),
        (&["bench", "pub", "a", "--level", "acked", "--timeout", "10m"], &["--timeout 10m", "5m at most"]),
        (&["sub", "sensors."], &["quote the pattern", "'sensors.>'"]),
        (&["pub", "a", "--clear", "1"], &["--clear"]),
        (&["pub", "cfg.b", "", "--retain"], &["empty payload", "--clear"]),
        // Standard input is empty here, as behind a command that has failed.
        (&["pub", "cfg.b", "-", "--retain"], &["empty payload", "--clear"]),
    ] {
        let said = refused(&[arguments, &nowhere].concat()).await?;
        ensure!(words.iter().all(|word| said.contains(word)), "{arguments:?}: {said}");
    }
    Ok(())
}

#[tokio::test]
async fn a_retained_value_is_deleted_only_when_that_is_said() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("unix");
    let last = async |flags: &[&str]| sinew(&[&["sub", "cfg.b", "--last", "--server", &server], flags].concat()).await;
    assert_eq!(sinew(&["pub", "cfg.b", "one", "--retain", "--server", &server]).await?.code, Some(0));
    refused(&["pub", "cfg.b", "--retain", "--server", &server]).await?;
    assert_eq!(last(&["--count", "1"]).await?.stdout, "one\n");
    assert_eq!(sinew(&["pub", "cfg.b", "--clear", "--server", &server]).await?.code, Some(0));
    assert_eq!(last(&["--for", "300ms"]).await?.stdout, "");

    // A message without a payload leaves the input of a loop around it alone.
    let script = format!(
        "printf 'one\\ntwo\\n' | while read -r name; do {} pub \"$name\" --server {server}; echo $name; done",
        binary().display()
    );
    let looped = Command::new("sh").env("SINEW_CONTEXT", "none").args(["-c", &script]).stdin(Stdio::null()).output();
    assert_eq!(soon("the loop", looped).await??.stdout, b"one\ntwo\n");
    Ok(())
}

#[tokio::test]
async fn raw_is_what_was_sent_to_the_byte() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("unix");
    let file = node.data_dir().join("payload");
    let bytes = [0xff, 0x00, b'\n', 0xfe];
    std::fs::write(&file, bytes)?;
    let file = file.to_str().context("a plain path")?;
    sinew(&["pub", "bin.x", "--file", file, "--retain", "--server", &server]).await?;
    let run = async |arguments: &[&str]| {
        let mut command = program();
        command.args(arguments).args(["--server", &server]).stdin(Stdio::null()).kill_on_drop(true);
        anyhow::Ok(soon("the end of the command", command.output()).await??)
    };
    let subscribe = ["sub", "bin.>", "--last", "--count", "1"];
    assert_eq!(run(&[&subscribe[..], &["--raw"]].concat()).await?.stdout, bytes);
    let line = [&bytes[..], b"\n"].concat();
    assert_eq!(run(&subscribe).await?.stdout, line, "as ever");
    assert_eq!(run(&[&subscribe[..], &["--format", "topic"]].concat()).await?.stdout, [b"bin.x ", &line[..]].concat());

    let _echo = Running::start(&["serve", "echo", "--echo", "--server", &server])?;
    node.knows("echo", 1).await?;
    assert_eq!(run(&["call", "echo", "--file", file, "--raw"]).await?.stdout, bytes);
    assert_eq!(run(&["call", "echo", "--file", file]).await?.stdout, line, "as ever");
    Ok(())
}

#[tokio::test]
async fn who_sits_at_a_terminal_gets_topics_and_advice() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("unix");
    for (arguments, advice) in [
        (&["pub", "21.5", "sensors.kitchen.temp"][..], "nobody listens to 21.5: the topic comes first"),
        (&["sub", "sensors/#", "--for", "1ms"], "did you mean 'sensors.>'?"),
    ] {
        let mut terminal = Terminal::start(&[arguments, &["--server", &server]].concat())?;
        // The terminal breaks long lines.
        terminal.shows(advice, |screen| screen.replace('\n', "").contains(advice)).await?;
        assert_eq!(soon("its end", terminal.child.wait()).await??.code(), Some(0));
        let quiet = sinew(&[arguments, &["--server", &server]].concat()).await?;
        ensure!(quiet.code == Some(0) && !quiet.stderr.contains(advice), "{}", quiet.stderr);
    }
    let mut subscriber = Terminal::start(&["sub", "sensors.>", "--server", &server])?;
    subscriber.shows("the subscription", |screen| screen.contains("listening to")).await?;
    sinew(&["pub", "sensors.kitchen.temp", "21.5", "--server", &server]).await?;
    subscriber.shows("topic and payload", |screen| screen.contains("sensors.kitchen.temp 21.5")).await?;
    // What others send controls nothing.
    sinew(&["pub", "sensors.esc", "a\u{1b}[2Jb", "--server", &server]).await?;
    let whole = |screen: &str| screen.contains("temp 21.5") && screen.contains("sensors.esc a\\u001b[2Jb");
    subscriber.shows("the escape, and what was there before", whole).await?;
    let failing = "printf 'no \\033[2Jgood' >&2; exit 3";
    let _failing = Running::start(&["serve", "failing", "--exec", failing, "--server", &server])?;
    node.knows("failing", 1).await?;
    let mut call = Terminal::start(&["call", "failing", "--server", &server])?;
    call.shows("the error of the service", |screen| screen.contains("no \\u001b[2Jgood")).await?;
    Ok(())
}

#[tokio::test]
async fn the_port_that_serves_it_is_named() -> Result<()> {
    for (arguments, words) in [
        (["pub", "a", "1", "--server", "tls://127.0.0.1:4599"], "port 4499 is for clients"),
        (["peers", "--timeout", "5s", "--admin", "127.0.0.1:4499"], "port 4699 is the admin server"),
    ] {
        let run = sinew(&arguments).await?;
        ensure!(run.code == Some(5) && run.stderr.contains(words), "{:?}: {}", run.code, run.stderr);
    }
    Ok(())
}

#[tokio::test]
async fn a_wrong_kind_of_address_gets_a_suggestion() -> Result<()> {
    for (typed, meant) in [
        ("localhost", "quic://localhost:4400"),
        ("nats://localhost:4222", "quic://localhost:4400"),
        ("http://[::1]:4700/", "quic://[::1]:4400"),
        ("https://localhost/mesh", "wss://localhost/mesh"),
        ("/run/sinew/sinew.sock", "unix:///run/sinew/sinew.sock"),
    ] {
        let said = refused(&["pub", "a", "1", "--server", typed]).await?;
        ensure!(said.contains(&format!("did you mean {meant}?")), "{typed}: {said}");
    }
    Ok(())
}

#[tokio::test]
async fn a_durable_publish_to_the_name_of_a_stream_names_its_topics() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("unix");
    sinew(&["stream", "create", "chat", "--topics", "rooms.>", "--server", &server]).await?;

    let run = sinew(&["pub", "chat", "hello", "--level", "durable", "--server", &server]).await?;
    ensure!(run.code == Some(4) && run.stderr.contains("whose topics are 'rooms.>'"), "{:?}: {}", run.code, run.stderr);
    Ok(())
}

#[tokio::test]
async fn the_doctor_looks_at_the_node_that_is_named() -> Result<()> {
    let node = Node::start(&[]).await?;
    let run = sinew(&["doctor", "--json", "--server", &node.url("quic")]).await?;
    let lines = run.json()?;
    let looked = lines.iter().find(|line| line["check"] == "node").context("a line about the node")?;
    assert_eq!(looked["verdict"], json!("passed"), "{}", run.stdout);
    let admin = node.admin_address()?.to_string();
    ensure!(looked["detail"].as_str().is_some_and(|detail| detail.starts_with(&admin)), "{looked}");
    Ok(())
}

#[tokio::test]
async fn a_subscriber_that_is_dead_is_not_called_confirmed() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("quic");
    let mut command = program();
    command.args(["sub", "a", "--server", &server]).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut subscriber = command.spawn()?;
    let mut talk = BufReader::new(subscriber.stderr.take().context("stderr is piped")?).lines();
    soon("the subscription", talk.next_line()).await??;
    subscriber.kill().await?;
    soon("exit code 4", async {
        loop {
            let published = sinew(&["pub", "a", "1", "--require-subscribers", "--server", &server]).await?;
            match published.code {
                Some(4) => return anyhow::Ok(()),
                _ => ensure!(published.stdout.contains("not confirmed"), "{}", published.stdout),
            }
        }
    })
    .await?
}

#[tokio::test]
async fn a_command_that_is_served_gets_memory_as_the_system_has_it() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("unix");
    let _status = Running::start(&["serve", "status", "--exec", "cat /proc/self/status", "--server", &server])?;
    node.knows("status", 1).await?;
    let status = sinew(&["call", "status", "--server", &server]).await?.stdout;
    let own = std::fs::read_to_string("/proc/self/status")?;
    let pages = |status: &str| status.lines().find(|line| line.starts_with("THP_enabled:")).map(str::to_owned);
    assert_eq!(pages(&status), pages(&own));
    Ok(())
}
