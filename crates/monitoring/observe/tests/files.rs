//! The admin server of a process that has used up its open files. Alone in its process: the limit is of all of it.
#![cfg(unix)]

use std::fs::File;
use std::time::Duration;

use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use sinew_observe::{Admin, AdminConfig, Health, Registry, Viewers, Views};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::timeout;

const SOON: Duration = Duration::from_secs(20);

#[tokio::test]
async fn health_is_told_when_the_process_has_used_up_its_open_files() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = Some(128);
    setrlimit(Resource::Nofile, limit).expect("a lower limit is taken");
    let view = || std::sync::Arc::new(|| json!(null)) as std::sync::Arc<dyn Fn() -> Value + Send + Sync>;
    let views = Views {
        node: view(),
        peers: view(),
        clients: view(),
        services: view(),
        calls: view(),
        topics: view(),
        history: view(),
        pool: view(),
        live: Viewers::default(),
        routes: Vec::new(),
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let admin = Admin::serve(listener, Registry::default(), Health::new(), views, AdminConfig::default());
    let admin = admin.expect("the listener has an address");
    // The server begins before the files are gone, as it does in a node.
    tokio::task::yield_now().await;

    // More than the server keeps, so that it has to get them back.
    let callers: Vec<_> = (0..20).map(|_| TcpSocket::new_v4().expect("there are files left")).collect();
    let mut taken = Vec::new();
    while let Ok(file) = File::open("/dev/null") {
        taken.push(file);
    }
    for caller in callers {
        let mut stream = caller.connect(admin.address()).await.expect("the system takes it");
        stream.write_all(b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n").await.expect("the request is taken");
        let mut answer = String::new();
        timeout(SOON, stream.read_to_string(&mut answer)).await.expect("an answer comes").expect("is text");
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        // The file of this connection goes to somebody else at once.
        drop(stream);
        taken.extend(File::open("/dev/null"));
    }
}
