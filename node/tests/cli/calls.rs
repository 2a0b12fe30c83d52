//! Procedures served and called from the command line, by a command or by an echo.

use std::path::Path;
use std::process::{Output, Stdio};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};
use sinew_client::CallError;
use sinew_tests::{Cluster, Finished, Node, PATIENCE, Running, program, signal, sinew, soon};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Child;

/// Serves, and waits until the node has taken it.
async fn serve(server: &str, name: &str, flags: &[&str]) -> Result<Running> {
    let mut serving = Running::start(&[&["serve", name, "--server", server, "--json"], flags].concat())?;
    let line = serving.json().await?;
    ensure!(line["event"] == "serving" && line["name"] == name, "{line}");
    Ok(serving)
}

async fn call(server: &str, name: &str, flags: &[&str]) -> Result<Finished> {
    sinew(&[&["call", name, "--server", server], flags].concat()).await
}

/// A call that goes on beside the test.
fn calling(server: &str, arguments: &[&str]) -> Result<Child> {
    let mut command = program();
    command.arg("call").args(arguments).args(["--server", server]);
    Ok(command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?)
}

/// A call that gets this on standard input.
async fn call_with(server: &str, arguments: &[&str], input: &[u8]) -> Result<Output> {
    let mut child = calling(server, arguments)?;
    let mut stdin = child.stdin.take().context("stdin is piped")?;
    let input = input.to_vec();
    let feed = async move { stdin.write_all(&input).await };
    let (fed, output) = tokio::join!(feed, soon("the call", child.wait_with_output()));
    fed?;
    Ok(output??)
}

/// Waits until a command has written this file, and reads it.
async fn written(file: &Path) -> Result<String> {
    let content = async {
        loop {
            if let Ok(content) = tokio::fs::read_to_string(file).await
                && content.ends_with('\n')
            {
                return content;
            }
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    Ok(soon("a file of the command", content).await?.trim().to_owned())
}

/// Waits until a process has ended. That somebody takes note of it may take longer where its parent has ended too.
async fn gone(pid: &str) -> Result<()> {
    let stat = format!("/proc/{pid}/stat");
    let runs = || std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z "));
    let gone = async {
        while runs() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    soon("the end of what the command had started", gone).await
}

#[tokio::test]
async fn a_command_answers_and_its_errors_are_told() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("quic");
    let _square = serve(&server, "math.square", &["--exec", "read n; echo $((n * n))"]).await?;
    let squared = call(&server, "math.square", &["12"]).await?;
    assert_eq!((squared.code, squared.stdout.as_str()), (Some(0), "144\n"), "{}", squared.stderr);
    let many = call(&server, "math.square", &["-7", "--count", "20", "--parallel", "8", "--json"]).await?;
    assert_eq!(many.ok()?, vec![json!({ "payload": "49\n" }); 20]);

    let _wrong = serve(&server, "test.wrong", &["--exec", "echo partly; echo no good >&2; exit 3"]).await?;
    let wrong = call(&server, "test.wrong", &["--json"]).await?;
    assert_eq!(wrong.code, Some(1));
    let told = &wrong.json()?[0];
    assert_eq!(
        (&told["error"], &told["code"], &told["payload"]),
        (&json!("application"), &json!(3), &json!("no good"))
    );
    assert_eq!(told["executed"], json!("yes"));
    ensure!(wrong.stderr.contains("application error 3: no good"), "{}", wrong.stderr);

    let nobody = call(&server, "math.cube", &["3", "--json"]).await?;
    assert_eq!((nobody.code, &nobody.json()?[0]["error"]), (Some(4), &json!("no_provider")), "{}", nobody.stderr);
    assert_eq!(call(&server, "math..cube", &[]).await?.code, Some(2));
    assert_eq!(call(&server, "$math", &[]).await?.code, Some(6));
    assert_eq!(call("tls://127.0.0.1:1", "math.square", &["1"]).await?.code, Some(5));
    Ok(())
}

#[tokio::test]
async fn a_command_knows_the_call_and_gets_all_of_the_argument() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("unix");
    let context = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let command = "echo $SINEW_CALL_NAME $SINEW_CALL_CALLER $TRACEPARENT";
    let _who = serve(&server, "test.who", &["--exec", command]).await?;
    let key = node.data_dir().join("caller");
    let key = key.to_str().context("a plain path")?;
    let made = sinew(&["key", "new", "--identity", key]).await?;
    let header = format!("traceparent={context}");
    let who = call(&server, "test.who", &["--identity", key, "--header", &header]).await?;
    assert_eq!(who.stdout, format!("test.who {} {context}\n", made.stdout.trim()), "{}", who.stderr);

    // Longer than a frame and a window, and not text.
    let argument: Vec<u8> = (0..3_000_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let _cat = serve(&server, "test.cat", &["--exec", "cat"]).await?;
    let output = call_with(&server, &["test.cat", "-"], &argument).await?;
    ensure!(output.status.success() && output.stdout.starts_with(&argument), "{} bytes", output.stdout.len());
    ensure!(output.stdout.len() <= argument.len() + 1, "a newline at the end, if anything");
    // Nobody has to read what is not wanted.
    let _deaf = serve(&server, "test.deaf", &["--exec", "echo deaf"]).await?;
    let output = call_with(&server, &["test.deaf", "-"], &argument).await?;
    assert_eq!(output.stdout, b"deaf\n");
    Ok(())
}

#[tokio::test]
async fn a_command_is_killed_with_all_it_has_started() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("quic");
    let file = node.data_dir().join("pids");
    let command = format!("sleep 600 & echo $$ $! > {}; wait", file.display());
    let _slow = serve(&server, "test.slow", &["--exec", &command]).await?;
    // At the deadline.
    let late = call(&server, "test.slow", &["--deadline", "2s", "--json"]).await?;
    assert_eq!((late.code, &late.json()?[0]["executed"]), (Some(3), &json!("maybe")), "{}", late.stderr);
    for pid in written(&file).await?.split(' ') {
        gone(pid).await?;
    }
    // When the caller is interrupted, and when it is lost: of a Unix socket that is known at once.
    for (how, scheme) in [(Signal::INT, "quic"), (Signal::KILL, "unix")] {
        std::fs::remove_file(&file)?;
        let mut caller = calling(&node.url(scheme), &["test.slow", "--deadline", "5m"])?;
        let pids = written(&file).await?;
        signal(caller.id().context("the caller runs")?, how)?;
        for pid in pids.split(' ') {
            gone(pid).await?;
        }
        let ended = soon("the end of the caller", caller.wait()).await??;
        assert_eq!(ended.code(), (how == Signal::INT).then_some(1));
    }
    Ok(())
}

#[tokio::test]
async fn only_so_many_commands_run_at_once() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("quic");
    let dir = node.data_dir().join("running");
    std::fs::create_dir(&dir)?;
    let dir = dir.display();
    let command = format!("touch {dir}/$$; ls {dir} | wc -l; sleep 0.02; rm {dir}/$$");
    let _two = serve(&server, "test.two", &["--exec", &command, "--concurrency", "2"]).await?;
    let counts =
        call(&server, "test.two", &["--count", "30", "--parallel", "30", "--deadline", "60s", "--json"]).await?.ok()?;
    let counts = counts.iter().map(|row| Ok(row["payload"].as_str().context("a text")?.trim().parse()?));
    let counts: Vec<u32> = counts.collect::<Result<_>>()?;
    ensure!(counts.len() == 30 && counts.iter().all(|count| *count <= 2), "{counts:?}");
    Ok(())
}

#[tokio::test]
async fn a_provider_that_is_asked_to_end_finishes_what_it_has_begun() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("quic");
    let (begun, go) = (node.data_dir().join("begun"), node.data_dir().join("go"));
    let command =
        format!("echo yes > {}; while [ ! -e {} ]; do sleep 0.02; done; echo done", begun.display(), go.display());
    let mut provider = serve(&server, "test.wait", &["--exec", &command]).await?;
    let caller = calling(&server, &["test.wait", "--deadline", "60s"])?;
    written(&begun).await?;
    signal(provider.pid(), Signal::TERM)?;
    // Withdrawn: nobody else gets in.
    let begin = std::time::Instant::now();
    while call(&server, "test.wait", &["--deadline", "200ms"]).await?.code != Some(4) {
        ensure!(begin.elapsed() < PATIENCE, "still there");
    }
    std::fs::write(&go, "")?;
    let output = soon("the answer", caller.wait_with_output()).await??;
    assert_eq!((output.status.code(), output.stdout.as_slice()), (Some(0), &b"done\n"[..]));
    assert_eq!(provider.end().await?, Some(0));
    Ok(())
}

#[tokio::test]
async fn an_echo_answers_in_kind() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("quic");
    let echo = serve(&server, "test.echo", &["--echo"]).await?;
    assert_eq!(call(&server, "test.echo", &["hello"]).await?.stdout, "hello\n");
    assert_eq!(call(&server, "test.echo", &["hello", "--stream"]).await?.stdout, "hello\n");
    let lines: String = (0..10_000).map(|n| format!("line {n}\n")).collect();
    let output = call_with(&server, &["test.echo", "--lines"], lines.as_bytes()).await?;
    ensure!(output.status.success() && output.stdout == lines.as_bytes(), "{} bytes", output.stdout.len());

    // An answer to each item before the next one is sent: nothing waits for the end.
    let mut caller = calling(&server, &["test.echo", "--lines"])?;
    let (mut stdin, mut stdout) = (caller.stdin.take().context("piped")?, caller.stdout.take().context("piped")?);
    for word in ["ping\n", "pong\n"] {
        stdin.write_all(word.as_bytes()).await?;
        let mut answer = [0; 5];
        soon("an answer", stdout.read_exact(&mut answer)).await??;
        assert_eq!(answer, word.as_bytes());
    }
    drop(stdin);
    assert_eq!(soon("the end", caller.wait()).await??.code(), Some(0));

    let _second = serve(&server, "test.echo", &["--echo"]).await?;
    let all = call(&server, "test.echo", &["all", "--strategy", "all", "--json"]).await?.ok()?;
    ensure!(all.len() == 2 && all[0]["provider"] != all[1]["provider"], "{all:?}");
    ensure!(all.iter().all(|answer| answer["payload"] == "all" && answer["node"] == node.id()), "{all:?}");
    drop(echo);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn calls_are_measured() -> Result<()> {
    const KEYS: [&str; 9] =
        ["calls", "errors", "secs", "calls_per_s", "p50_us", "p95_us", "p99_us", "p999_us", "max_us"];
    let node = Node::start(&[]).await?;
    let server = node.url("quic");
    let arguments = ["bench", "serve", "bench.echo", "--providers", "2", "--server", &server, "--json"];
    let mut provider = Running::start(&arguments)?;
    provider.ready().await?;
    let common = ["bench", "call", "bench.echo", "--count", "1000", "--server", &server, "--json"];
    for flags in [&[][..], &["--parallel", "16", "--size", "100KiB"], &["--rate", "5k", "--parallel", "300"]] {
        let called = sinew(&[&common[..], flags].concat()).await?;
        let called = &called.ok().with_context(|| format!("{flags:?}"))?[0];
        for key in KEYS {
            ensure!(called[key].is_number(), "{key} is missing in {called}");
        }
        assert_eq!((&called["calls"], &called["errors"]), (&json!(1_000), &json!(0)), "{flags:?}");
    }
    signal(provider.pid(), Signal::TERM)?;
    let served: Value = provider.json().await?;
    assert_eq!(served["served"], json!(3_000));
    assert_eq!(provider.end().await?, Some(0));

    let nobody = sinew(&["bench", "call", "bench.echo", "--count", "10", "--server", &server, "--json"]).await?;
    let counts = &nobody.json()?[0];
    assert_eq!((nobody.code, &counts["errors_by"]), (Some(1), &json!({ "no_provider": 10 })));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_of_one_node_calls_a_provider_of_another() -> Result<()> {
    let cluster = Cluster::joined(2, &[]).await?;
    let (here, there) = (cluster.nodes[0].url("quic"), cluster.nodes[1].url("quic"));
    let mut square = serve(&there, "math.square", &["--exec", "read n; echo $((n * n))"]).await?;
    cluster.nodes[0].knows("math.square", 1).await?;
    let squared = call(&here, "math.square", &["12"]).await?;
    assert_eq!((squared.code, squared.stdout.as_str()), (Some(0), "144\n"), "{}", squared.stderr);
    square.child.kill().await?;
    let begin = std::time::Instant::now();
    loop {
        let after = call(&here, "math.square", &["12"]).await?;
        if after.code == Some(4) {
            return Ok(());
        }
        // What was under way when it was killed can't be known; nothing waits for a deadline.
        ensure!(matches!(after.code, Some(0 | 1)) && begin.elapsed() < PATIENCE, "{:?}: {}", after.code, after.stderr);
    }
}

#[tokio::test]
async fn who_says_how_long_to_wait_waits_no_longer() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("unix");
    let _sleeper = serve(&server, "sleep", &["--exec", "sleep 60"]).await?;
    let late = call(&server, "sleep", &["--timeout", "1s"]).await?;
    assert_eq!(late.code, Some(3), "{}", late.stderr);
    // Without a command it is an echo.
    let _echo = serve(&server, "echo", &[]).await?;
    assert_eq!(call(&server, "echo", &["hello"]).await?.stdout, "hello\n");
    Ok(())
}

#[tokio::test]
async fn a_lease_that_is_too_short_is_refused_with_what_is_the_least() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("unix");
    for command in [&["serve", "x", "--echo"][..], &["svc", "announce", "x"]] {
        let refused = sinew(&[command, &["--server", &server, "--ttl", "1s"]].concat()).await?;
        assert_eq!(refused.code, Some(2), "{}", refused.stderr);
        ensure!(
            refused.stderr.contains("--ttl 1s: the node grants at least 10s (limit lease_ttl)"),
            "{}",
            refused.stderr
        );
        let refused = sinew(&[command, &["--server", &server, "--ttl", "2h"]].concat()).await?;
        ensure!(refused.stderr.contains("--ttl 7200s: the node grants at most 3600s"), "{}", refused.stderr);
    }
    Ok(())
}

#[tokio::test]
async fn the_bounds_of_a_lease_are_those_of_the_configuration() -> Result<()> {
    let node = Node::start(&["--set", "limits.lease-min=1s", "--set", "limits.lease-max=90s"]).await?;
    let server = node.url("unix");
    let mut serving = Running::start(&["serve", "x", "--echo", "--server", &server, "--ttl", "1s", "--json"])?;
    ensure!(serving.json().await? == json!({ "event": "serving", "name": "x", "ttl_ms": 1_000 }));
    let refused = sinew(&["serve", "y", "--echo", "--server", &server, "--ttl", "2m"]).await?;
    ensure!(refused.stderr.contains("--ttl 120s: the node grants at most 90s"), "{}", refused.stderr);
    Ok(())
}

/// Answers with its process id and the line, except for the words that make it misbehave.
const WORKER: &str = r#"while read -r line; do case $line in
    exit) exit 7 ;; hang) sleep 600 ;; twice) printf 'one\ntwo\n' ;; *) echo "$$ $line" ;;
esac; done"#;

#[tokio::test]
async fn a_worker_is_kept_until_it_misbehaves() -> Result<()> {
    let node = Node::start(&[]).await?;
    let serving = serve(&node.url("unix"), "work", &["--exec", WORKER, "--workers", "1"]).await?;
    let client = sinew_client::connect(node.url("unix")).await?;
    let worker = async |argument: &'static str| -> Result<String> {
        let answer = String::from_utf8(client.calling("work").send(argument).await?.body.to_vec())?;
        Ok(answer.strip_suffix(" job").context("the answer to another call")?.to_owned())
    };
    let mut pid = worker("job").await?;
    assert_eq!([worker("job\n").await?, worker("job\r\n").await?], [&*pid, &*pid]);
    for (argument, expected, text) in
        [("a\nb", 400, "several lines"), ("exit", 7, "ended"), ("twice", 1, "exactly one")]
    {
        match client.calling("work").send(argument).await {
            Err(CallError::Application { code, body }) => {
                assert!(code == expected && String::from_utf8_lossy(&body).contains(text), "{code} {body:?}");
            }
            other => panic!("{argument}: {other:?}"),
        }
        let before = std::mem::replace(&mut pid, worker("job").await?);
        assert_eq!(before == pid, expected == 400, "only a worker that got {argument:?} is replaced");
    }

    let late = client.calling("work").deadline(std::time::Duration::from_secs(1)).send("hang").await;
    assert!(late.is_err(), "{late:?}");
    gone(&pid).await?;
    let pid = worker("job").await?;
    signal(serving.pid(), Signal::TERM)?;
    gone(&pid).await
}

#[tokio::test]
async fn workers_answer_each_caller_with_its_own_line() -> Result<()> {
    let node = Node::start(&[]).await?;
    let _serving = serve(&node.url("unix"), "cat", &["--exec", "cat", "--workers", "4"]).await?;
    let client = sinew_client::connect(node.url("unix")).await?;
    // From empty to much more than a pipe holds.
    let lines: Vec<String> = (0..20_usize).map(|n| n.to_string().repeat((1 << n) - 1)).collect();
    let calls = lines.iter().map(|line| client.calling("cat").send(line.clone()));
    for (line, reply) in lines.iter().zip(futures::future::try_join_all(calls).await?) {
        assert!(reply.body == line.as_bytes(), "a line of {} bytes", line.len());
    }
    Ok(())
}

#[tokio::test]
async fn a_failed_worker_is_replaced_before_the_next_call() -> Result<()> {
    let (node, dir) = (Node::start(&[]).await?, tempfile::tempdir()?);
    let started = dir.path().join("started");
    let command = format!("echo $$ > {}; {WORKER}", started.display());
    let _serving = serve(&node.url("unix"), "work", &["--exec", &command, "--workers", "1"]).await?;
    let first = written(&started).await?;
    std::fs::remove_file(&started)?;
    assert_eq!(call(&node.url("unix"), "work", &["exit"]).await?.code, Some(1));
    assert_ne!(written(&started).await?, first);
    Ok(())
}

#[tokio::test]
async fn repeated_calls_go_on_at_the_next_server() -> Result<()> {
    let (first, second) = (Node::start(&[]).await?, Node::start(&[]).await?);
    let _here = serve(&first.url("unix"), "where", &["--exec", "echo first"]).await?;
    let _there = serve(&second.url("unix"), "where", &["--exec", "echo second"]).await?;
    let servers = format!("{},{}", first.url("unix"), second.url("unix"));
    let mut caller = Running::start(&["call", "where", "--count", "100k", "--idempotent", "--server", &servers])?;
    assert_eq!(caller.line().await?.as_deref(), Some("first"));
    first.kill().await?;
    while caller.line().await?.context("the caller has ended")? != "second" {}
    Ok(())
}

#[tokio::test]
async fn input_that_would_be_ignored_is_refused() -> Result<()> {
    let node = Node::start(&[]).await?;
    let server = node.url("tls");
    let _echo = serve(&server, "a", &[]).await?;

    for command in [["pub", "a"], ["call", "a"]] {
        let code = async |input: &[u8], is_open: bool, payload: &[&str]| {
            let (reader, mut writer) = std::io::pipe()?;
            std::io::Write::write_all(&mut writer, input)?;
            let _writer = is_open.then_some(writer);

            let mut line = program();
            line.args(command).args(payload).args(["--server", &server]).stdin(reader);
            anyhow::Ok(soon("the command", line.output()).await??.status.code())
        };

        assert_eq!(code(b"x", false, &[]).await?, Some(2), "{command:?}");
        assert_eq!(code(b"x", false, &[""]).await?, Some(0), "{command:?}");
        assert_eq!(code(b"", true, &[]).await?, Some(if command[0] == "call" { 0 } else { 2 }), "{command:?}");
    }
    Ok(())
}
