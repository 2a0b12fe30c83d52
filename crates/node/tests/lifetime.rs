//! A node leaves no task, thread or descriptor behind. This is a program of its own, because it counts those of the process.

#![cfg(target_os = "linux")]

#[path = "../../../tests/harness/size.rs"]
mod size;

use std::future::poll_fn;
use std::net::TcpListener;
use std::path::Path;
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use sinew_node::{Node, Settings};
use tokio::runtime::{Builder, Runtime};

use crate::size::size;

const PATIENCE: Duration = Duration::from_secs(30);

/// What the process and a runtime hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Held {
    tasks: usize,
    threads: usize,
    descriptors: usize,
}

impl Held {
    fn by(runtime: &Runtime) -> Self {
        let count = |path| std::fs::read_dir(path).expect("is listed").count();
        let tasks = runtime.metrics().num_alive_tasks();
        Self { tasks, threads: count("/proc/self/task"), descriptors: count("/proc/self/fd") }
    }

    fn returns(self, runtime: &Runtime, after: &str) {
        let begun = Instant::now();
        while Self::by(runtime) != self {
            assert!(begun.elapsed() < PATIENCE, "after {after}: {:?} instead of {self:?}", Self::by(runtime));
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

fn runtime() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).thread_keep_alive(Duration::from_millis(10)).enable_all().build().expect("is built")
}

/// A node with a store, a meeting port and listeners for the other protocols.
fn settings(dir: &Path) -> Settings {
    // The system gives out no port this low. If another test got the port, the node would wait to meet its holder.
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    let port = std::iter::repeat_with(|| rand::random_range(15_000..20_000)).find(is_free).expect("never ends");
    let listeners = ["nats://127.0.0.1:0", "mqtt://127.0.0.1:0", "http://127.0.0.1:0"];

    let mut settings = Settings::embedded(&format!("lifetime-{}", rand::random::<u64>()));
    settings.data_dir = Some(dir.to_owned());
    settings.meet = true;
    settings.mesh.listen =
        Some(vec![format!("/ip4/127.0.0.1/udp/{port}/quic-v1"), format!("/ip4/127.0.0.1/tcp/{port}")]);
    settings.listen.get_or_insert_default().push("quic://127.0.0.1:0".parse().expect("is an address"));
    settings.protocol_listeners = listeners.map(|address| address.parse().expect("is an address")).into();
    settings
}

/// Starts a node, and lets a client use each of its parts.
async fn used_node(settings: Settings) -> Node {
    let node = Node::start_with(settings).await.expect("starts");
    let client = node.client().await.expect("connects");

    let _subscription = client.subscribe("a").await.expect("subscribes");
    let _serving = client.serve("echo").handler(async |request| Ok(request.body)).await.expect("is served");
    client.message("a").payload("b").retain().publish().await.expect("is published");
    client.call("echo", "").await.expect("is answered");
    client.bucket("keys").await.expect("is opened").put("a", "b").await.expect("is stored");

    client.close().await.expect("closes");
    node
}

/// Polls the start at most `polls` times. Returns whether the node has started.
async fn starts_within(settings: Settings, mut polls: usize) -> bool {
    let mut start = pin!(Node::start_with(settings));
    poll_fn(|cx| {
        polls -= 1;
        match start.as_mut().poll(cx) {
            Poll::Pending if polls > 0 => Poll::Pending,
            Poll::Pending => Poll::Ready(false),
            Poll::Ready(node) => Poll::Ready(node.map(|_| true).expect("starts")),
        }
    })
    .await
}

#[test]
fn nothing_outlives_a_node() {
    let dir = tempfile::tempdir().expect("makes a directory");
    let settings = || settings(dir.path());

    // libp2p's timers share one thread, which the first mesh of a process starts.
    runtime().block_on(async { used_node(settings()).await.close().await });
    let shared = runtime();
    let before = Held::by(&shared);

    for _ in 0..size(3, 200) {
        shared.block_on(async { used_node(settings()).await.close().await });
    }
    before.returns(&shared, "closing");

    drop(shared.block_on(used_node(settings())));
    before.returns(&shared, "a drop outside the runtime");

    for polls in 1.. {
        let has_started = shared.block_on(starts_within(settings(), polls));
        before.returns(&shared, &format!("a start that was cancelled after {polls} polls"));
        if has_started {
            break;
        }
    }

    runtime().block_on(async { drop(used_node(settings()).await) });
    before.returns(&shared, "a drop just before the end of the runtime");

    let survivor = runtime().block_on(used_node(settings()));
    drop(survivor);
    before.returns(&shared, "a drop after the end of the runtime");
}
