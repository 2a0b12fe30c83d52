//! The command against a node of another release, whose answers lack fields and have unknown ones.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use sinew_tests::sinew;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// One stream is full, and has a name that needs a real parser.
const METRICS: &str = r#"sinew_peers 1
sinew_queue_depth{queue="a"} 0
sinew_queue_capacity{queue="a"} 1
sinew_dropped_total{reason="queue_full"} 0
sinew_stream_full{stream="a,\"b"} 1
"#;

fn body(path: &str) -> String {
    let new = json!({ "future": [1] });
    let answer = match path.trim_start_matches("/api/v1/") {
        "/metrics" => return METRICS.to_owned(),
        "/readyz" => json!({ "ok": true, "future": 1, "store": { "majority_site": new }, "stored_topics": new }),
        "node" => json!({ "future": 1, "mesh": { "future": 1, "bootstrap": [new] } }),
        "load" => json!({ "procedures": { "p": new } }),
        "peers" | "clients" | "topics" | "uplinks?all" => json!([new]),
        _ => new,
    };
    answer.to_string()
}

async fn respond(mut stream: TcpStream) -> Result<()> {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        request.push(stream.read_u8().await?.into());
    }
    let body = body(request.split(' ').nth(1).unwrap_or_default());
    Ok(stream.write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes()).await?)
}

#[tokio::test]
async fn a_missing_field_is_unknown_and_an_unknown_one_is_passed_on() -> Result<()> {
    let server = TcpListener::bind("127.0.0.1:0").await?;
    let admin = server.local_addr()?;
    tokio::spawn(async move {
        while let Ok((stream, _)) = server.accept().await {
            tokio::spawn(respond(stream));
        }
    });
    let run = async |line: &str, code: i32| {
        let run = sinew(&format!("{line} --admin {admin}").split(' ').collect::<Vec<_>>()).await?;
        ensure!(run.code == Some(code), "{line}: {} {}", run.stdout, run.stderr);
        Ok(run.stdout)
    };

    for list in ["peers", "clients", "clients --slow", "topics", "uplinks"] {
        let table = run(list, 0).await?;
        assert!(table.lines().count() == 2 && !table.contains('0'), "{list}: {table}");
        assert_eq!(run(&format!("{list} --json"), 0).await?, "{\"future\":[1]}\n", "{list}");
    }

    let load: Value = serde_json::from_str(&run("svc load --json", 0).await?)?;
    assert_eq!([&load["name"], &load["free"], &load["complete"]], [&json!("p"), &Value::Null, &Value::Null]);

    assert_eq!(run("healthcheck", 0).await?, "ready\n");
    assert!(run("check --may-stop", 3).await?.starts_with("SINEW UNKNOWN"));
    let status = run("check --window 10ms", 1).await?;
    assert!(status.starts_with("SINEW WARNING: the stream a,\"b is full: see `sinew stream ls` (node ?)"), "{status}");
    Ok(())
}
