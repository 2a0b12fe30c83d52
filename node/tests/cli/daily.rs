//! The daily jobs of `docs/guides/cli.md`, and saved contexts.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use rustix::process::Signal;
use serde_json::json;
use sinew_tests::{Cluster, Finished, Launch, Node, Running, program, signal, soon};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::process::Command;

/// A user with an empty home directory.
struct User(tempfile::TempDir);

impl User {
    fn new() -> Result<Self> {
        Ok(Self(tempfile::tempdir()?))
    }

    /// A user whose default context is this node.
    async fn of(node: &Node) -> Result<Self> {
        let user = Self::new()?;
        user.ok(&format!("context add here --server {}", node.url("unix"))).await?;
        user.ok("context use here").await?;
        Ok(user)
    }

    fn file(&self) -> PathBuf {
        self.0.path().join(".config/sinew/contexts.toml")
    }

    /// Splits `line` at spaces. Words that start with `SINEW_` set variables.
    fn command(&self, line: &str) -> Command {
        let (variables, arguments): (Vec<_>, Vec<_>) = line.split(' ').partition(|word| word.starts_with("SINEW_"));
        let mut command = program();
        command.env_clear().env("HOME", self.0.path()).envs(variables.iter().filter_map(|word| word.split_once('=')));
        command.args(arguments).current_dir(self.0.path()).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    async fn run(&self, line: &str) -> Result<Finished> {
        let output = soon(line, self.command(line).output()).await??;
        Ok(Finished {
            code: output.status.code(),
            stdout: String::from_utf8(output.stdout)?,
            stderr: String::from_utf8(output.stderr)?,
        })
    }

    /// The output of a command that must succeed with nothing on stderr.
    async fn ok(&self, line: &str) -> Result<String> {
        let run = self.run(line).await?;
        ensure!(run.code == Some(0) && run.stderr.is_empty(), "{line}: {run:?}");
        Ok(run.stdout)
    }

    async fn fails(&self, line: &str, code: i32, text: &str) -> Result<String> {
        let run = self.run(line).await?;
        ensure!(run.code == Some(code) && run.stderr.contains(text), "{line}: {run:?}");
        Ok(run.stderr)
    }
}

async fn subscriber(node: &Node, flags: &[&str]) -> Result<Running> {
    let mut running = Running::start(&[&["sub", "--settle", "--server", &node.url("unix")], flags].concat())?;
    running.ready().await?;
    Ok(running)
}

#[tokio::test]
async fn lines_are_published_as_they_are_read() -> Result<()> {
    let node = Node::start(&[]).await?;
    let (user, mut sub) = (User::of(&node).await?, subscriber(&node, &["t", "--json"]).await?);
    for line in ["pub t --lines --id a", "pub t - --lines --level acked --rate 100"] {
        let mut publisher = user.command(line).stdin(Stdio::piped()).spawn()?;
        let mut input = publisher.stdin.take().context("stdin is piped")?;
        input.write_all("\u{feff}one\r\n".as_bytes()).await?;
        assert_eq!(sub.json().await?["payload"], "one", "before the input ends");
        input.write_all(b"\r\n two \nlast").await?;
        drop(input);
        for expected in ["", " two ", "last"] {
            assert_eq!(sub.json().await?["payload"], expected);
        }
        assert!(soon("the publisher", publisher.wait()).await??.success());
    }
    let file = user.0.path().join("in");
    std::fs::write(&file, (0..2_000).map(|n| format!("{n}\n\n")).collect::<String>())?;
    user.ok("pub t --lines --file in --retain --json").await?;
    for n in 0..2_000 {
        assert_eq!(sub.json().await?["payload"], n.to_string(), "in order, and no empty retained message");
    }
    std::fs::write(&file, b"\xff\xfea\0")?;
    user.fails("pub t --lines --file in", 1, "UTF-16").await?;
    user.fails("pub t x --lines", 2, "leave out the payload").await.map(drop)
}

#[tokio::test]
async fn a_signal_ends_a_pipe_of_lines_with_its_result() -> Result<()> {
    let node = Node::start(&[]).await?;
    let user = User::of(&node).await?;
    let mut sub = subscriber(&node, &["t", "--format", r"{{header:k}}\t{{payload}}\\t"]).await?;
    std::fs::write(user.0.path().join("empty"), "\u{feff}")?;
    user.ok("pub t --lines --file empty").await?;
    user.fails("pub t --lines --file .", 1, ". is a directory").await?;
    let mut command = user.command("pub t --lines --json -H");
    let mut publisher = command.arg("k = v").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut input = publisher.stdin.take().context("stdin is piped")?;
    input.write_all(b"one\n").await?;
    assert_eq!(sub.line().await?.as_deref(), Some("v\tone\\t"));
    signal(publisher.id().context("it runs")?, Signal::TERM)?;
    let ended = soon("the publisher", publisher.wait_with_output()).await??;
    assert!(ended.status.success() && String::from_utf8(ended.stdout)?.contains("\"delivered\":1"));
    Ok(())
}

#[tokio::test]
async fn templates_are_expanded_only_on_request() -> Result<()> {
    let node = Node::start(&[]).await?;
    let user = User::of(&node).await?;
    let mut sub = subscriber(&node, &["t.*", "u", "--format", "{{topic}} {{header:k}} {{size}} {{payload}}"]).await?;
    user.ok("pub t.{{n}} p{{n}} -H k:h{{n}} --count 2 --template").await?;
    user.ok("pub t.{{n}} p{{n}} -H k:h{{n}} --count 2").await?;
    for expected in ["t.1 h1 2 p1", "t.2 h2 2 p2", "t.{{n}} h{{n}} 6 p{{n}}"] {
        assert_eq!(sub.line().await?.as_deref(), Some(expected));
    }
    user.fails("pub u {{Count}} --template", 2, "invalid placeholder {{Count}}").await?;
    let _echo = Running::start(&["serve", "echo", "--server", &node.url("unix")])?;
    node.knows("echo", 1).await?;
    assert_eq!(user.ok("req echo {{n}} --count 2 --template").await?, "1\n2\n");
    assert_eq!(user.ok("req echo {{n}} -H a:b").await?, "{{n}}\n");
    Ok(())
}

#[tokio::test]
async fn headers_take_both_separators_and_results_say_what_is_confirmed() -> Result<()> {
    let node = Node::start(&[]).await?;
    let (user, mut sub) = (User::of(&node).await?, subscriber(&node, &["t", "--json"]).await?);
    let fired = user.run("pub t -H a:b=c -H d=e:f --header g:h --header i:j=k --require-subscribers --json").await?;
    assert_eq!(fired.ok()?[0]["confirmed"], false);
    assert_eq!(sub.json().await?["headers"], json!({ "a": "b=c", "d": "e:f", "g": "h", "i:j": "k" }));
    assert_eq!(user.run("SINEW_HEADER=x=y pub t -H a:b --level acked --json").await?.ok()?[0]["confirmed"], true);
    assert_eq!(sub.json().await?["headers"], json!({ "a": "b" }));
    Ok(())
}

#[tokio::test]
async fn clients_are_listed_with_process_and_backlog() -> Result<()> {
    let node = Node::start(&[]).await?;
    let (user, slow) = (User::of(&node).await?, subscriber(&node, &["t", "--buffer", "4"]).await?);
    let _odd = sinew_client::Client::builder().servers([node.url("tls")]).name("a\u{202e}b").connect().await?;
    let all = user.ok("clients").await?;
    ensure!(all.contains("127.0.0.1:") && all.contains("a\u{fffd}b"), "{all}");
    assert_eq!(user.ok("clients --slow --json").await?, "");
    signal(slow.pid(), Signal::STOP)?;
    user.ok(&format!("pub t {} --count 2000", "x".repeat(10_000))).await?;
    let table = user.ok("clients --slow").await?;
    ensure!(table.contains(&format!("pid {}", slow.pid())) && table.contains("% full)"), "{table}");
    let rows = user.run("clients --slow --json").await?.ok()?;
    let is_named = rows[0]["name"].as_str().is_some_and(|name| name.starts_with("sinew sub["));
    ensure!(rows.len() == 1 && is_named && rows[0]["missed"].as_u64() > Some(0), "{rows:?}");
    Ok(())
}

#[tokio::test]
async fn nodes_are_shown_by_name() -> Result<()> {
    let cluster = Cluster::joined(2, &["--name", "boiler"]).await?;
    assert_eq!(cluster.nodes[0].ready()["name"], "boiler");
    let user = User::of(&cluster.nodes[0]).await?;
    for line in ["top --once", "check --window 10ms --context here", "doctor --context here", "peers"] {
        let run = user.run(line).await?;
        ensure!(run.stdout.contains("boiler"), "{line}: {run:?}");
    }
    Ok(())
}

#[tokio::test]
async fn a_normal_run_logs_no_warning_and_a_module_may_have_its_own_level() -> Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let flags = ["--mesh", "/ip4/127.0.0.1/tcp/0", "--set", "log.level=warn,sinew_peers::client=info"];
    let node = Launch::new(&flags)?.start_with_log(file.reopen()?.into()).await?;
    User::of(&node).await?.ok("pub t x").await?;
    assert_eq!(node.terminate().await?, Some(0));
    let log = std::fs::read_to_string(file.path())?;
    // Small UDP buffers are a property of the host, and worth their warning. The next test is about the other warning.
    let expected = ["INFO", "rmem_max", UNOPTIMISED];
    let warned = log.lines().any(|line| !expected.iter().any(|text| line.contains(text)));
    ensure!(log.contains("sinew pub") && !warned, "{log}");
    Ok(())
}

const UNOPTIMISED: &str = "built without optimisation";

#[tokio::test]
async fn an_unoptimised_build_warns_in_its_log_and_after_a_benchmark() -> Result<()> {
    // The checks that name a binary name an optimised one.
    let warnings = usize::from(sinew_node::IS_UNOPTIMISED && std::env::var_os("SINEW_BINARY").is_none());

    let file = tempfile::NamedTempFile::new()?;
    let node = Launch::new(&[])?.start_with_log(file.reopen()?.into()).await?;
    let bench = User::of(&node).await?.run("bench pub t --count 1 --quiet").await?;
    ensure!(bench.code == Some(0) && bench.stderr.matches(UNOPTIMISED).count() == warnings, "{bench:?}");
    serde_json::from_str::<serde_json::Value>(&bench.stdout).context("the result is still only JSON")?;

    assert_eq!(node.terminate().await?, Some(0));
    let log = std::fs::read_to_string(file.path())?;
    assert_eq!(log.matches(UNOPTIMISED).count(), warnings, "{log}");
    Ok(())
}

#[tokio::test]
async fn flags_and_variables_override_a_context() -> Result<()> {
    let node = Node::start(&["--realm", "plant"]).await?;
    let (user, server) = (User::new()?, node.url("unix"));
    user.ok(&format!("context add plant --server {server} --realm plant")).await?;
    user.ok("context add gone --server unix:///nowhere/sinew.sock --realm plant").await?;
    user.ok("context use gone").await?;
    user.fails("pub t x", 5, "/nowhere").await?;
    user.ok("SINEW_CONTEXT=plant healthcheck").await?;
    user.ok("SINEW_CONTEXT=gone pub t x --context plant").await?;
    user.fails(&format!("SINEW_SERVER={server} pub t x --context gone"), 0, "SINEW_SERVER overrides").await?;
    user.fails(&format!("context add key --server {server} --identity=~/k"), 2, "does not exist").await?;
    user.fails("clients", 5, "--admin").await?;
    user.fails("pub t x --context plant --realm other", 6, "realm").await?;
    // With --server, the default context does not supply its realm either.
    user.fails(&format!("pub t x --server {server}"), 6, "realm").await?;
    user.fails("pub t x --context plnat", 2, "no context is named").await?;
    user.fails(&format!("context add plant --server {server}"), 2, "--replace").await?;
    user.ok(&format!("context add gone --server {server} --realm plant --replace")).await?;
    user.ok("pub t x").await?;
    user.ok(&format!("context add gone --server {server},unix:///nowhere --realm plant --replace")).await?;
    user.fails("drain --context gone", 2, "several servers").await?;
    user.ok("context rm gone").await?;
    user.fails("context show", 2, "no context is in use").await?;
    let adds: Vec<_> = (0..8).map(|n| format!("context add c{n} --server {server}")).collect();
    try_join_all(adds.iter().map(|line| user.ok(line))).await?;
    assert_eq!(user.ok("context ls --json").await?.lines().count(), 9, "concurrent changes are all kept");
    Ok(())
}

#[tokio::test]
async fn a_host_with_a_port_is_reached_without_udp() -> Result<()> {
    let mut launch = Launch::new(&[])?;
    launch.listen.retain(|url| url.starts_with("tls://"));
    // Another host has no local socket.
    let taken = tokio::net::UnixSocket::new_stream()?;
    taken.bind(launch.listen[0].replace("tls://", "\0sinew-"))?;
    let node = launch.start().await?;
    let (user, url) = (User::new()?, node.url("tls"));
    let server = url.trim_start_matches("tls://");

    sinew_client::Client::builder().ignore_environment().server(server).connect().await?.close().await?;
    user.ok(&format!("pub t x --server {server}")).await?;
    user.ok(&format!("context add here --server {server}")).await?;
    user.ok("pub t x --context here").await?;
    Ok(())
}

/// Runs a command against a mock admin server and returns the request.
async fn request(user: &User, line: &str, server: &TcpListener) -> Result<String> {
    let serve = async {
        let (mut stream, mut request) = (server.accept().await?.0, String::new());
        while !request.ends_with("\r\n\r\n") {
            request.push(stream.read_u8().await?.into());
        }
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n[]").await?;
        anyhow::Ok(request)
    };
    Ok(soon("a request", async { tokio::try_join!(user.ok(line), serve) }).await??.1)
}

#[tokio::test]
async fn a_saved_token_goes_only_to_its_own_admin_server() -> Result<()> {
    let (own, other) = (TcpListener::bind("127.0.0.1:0").await?, TcpListener::bind("127.0.0.1:0").await?);
    let user = User::new()?;
    let add = "SINEW_ADMIN_TOKEN=secret context add a --server unix:///nowhere/sinew.sock";
    user.fails(add, 2, "needs --admin").await?;
    user.ok(&format!("{add} --admin {}", own.local_addr()?)).await?;
    user.ok("context use a").await?;
    assert_eq!(user.file().metadata()?.permissions().mode() & 0o777, 0o600);
    assert!(request(&user, "peers -q", &own).await?.contains("Bearer secret"));
    assert!(request(&user, "peers -q --admin-token mine", &own).await?.contains("Bearer mine"));
    for flags in ["--admin ", "--context a --admin ", "--context a SINEW_ADMIN="] {
        assert!(!request(&user, &format!("peers -q {flags}{}", other.local_addr()?), &other).await?.contains("secret"));
    }
    user.fails("peers --context a --server unix:///nowhere/other.sock", 5, "other.sock").await?;
    for line in ["context show", "context show a --json", "context ls --json"] {
        assert!(!user.ok(line).await?.contains("secret"));
    }
    Ok(())
}

#[tokio::test]
async fn an_unreadable_contexts_file_is_explained_and_left_alone() -> Result<()> {
    let user = User::new()?;
    user.ok("context use none").await?;
    for (text, problem) in
        [("version = 2\nnew = 1", "format version 2"), ("version = 1\nadmin_token = \"secret", "line 2")]
    {
        std::fs::write(user.file(), text)?;
        assert!(!user.fails("context use none", 2, problem).await?.contains("secret"));
        assert_eq!(std::fs::read_to_string(user.file())?, text);
        user.ok("version").await?;
    }
    Ok(())
}

/// The stored file was written by commit a2bb4fd, which introduced format 1. Never edit it.
#[tokio::test]
async fn a_contexts_file_of_format_1_is_read_and_updated() -> Result<()> {
    let stored = include_str!("../stored/contexts-a2bb4fd.toml");
    let user = User::new()?;
    user.ok("context use none").await?;
    let plant = json!({
        "name": "plant",
        "default": true,
        "server": ["quic://node1:4400", "tls://node2:4400"],
        "realm": "plant",
        "identity": "/etc/sinew/operator.key",
        "admin": "node1:4600",
        "admin_token": "***",
    });
    // Also as an editor on Windows saves it.
    for text in [stored.to_owned(), format!("\u{feff}{}", stored.replace('\n', "\r\n"))] {
        std::fs::write(user.file(), text)?;
        user.ok("context rm lab.1").await?;
        assert_eq!(user.run("context show --json").await?.ok()?[0], plant);
        assert!(std::fs::read_to_string(user.file())?.contains("not-a-real-token"));
    }
    Ok(())
}

#[tokio::test]
async fn a_group_member_with_a_count_leaves_the_rest_to_the_others() -> Result<()> {
    let node = Node::start(&[]).await?;
    let (user, _brief) = (User::of(&node).await?, subscriber(&node, &["jobs", "--queue", "g", "--count", "3"]).await?);
    let client = sinew_client::connect(node.url("unix")).await?;
    let mut rest = client.subscription("jobs").queue_group("g").subscribe().await?;
    user.ok("pub jobs x --count 300").await?;
    for taken in 3..300 {
        let next = tokio::time::timeout(std::time::Duration::from_secs(20), rest.next()).await;
        ensure!(matches!(next, Ok(Some(sinew_client::Event::Message(_)))), "only {taken} of 300 jobs were taken");
    }
    Ok(())
}
