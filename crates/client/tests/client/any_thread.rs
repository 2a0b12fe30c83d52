//! Handles on threads without a tokio runtime, under another executor.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::executor::block_on;
use futures::{StreamExt, join, stream};
use sinew_client::{
    AnnounceError, AppError, CallError, Client, ConnectionEvent, Event, FlushError, Message, Policy, ProviderHealth,
    PublishError, Request, RunEvent, Service, ServiceEvent, Subscription,
};
use sinew_node::{Mesh, Node, Settings};
use tokio::runtime::Runtime;

const TIMEOUT: Duration = Duration::from_secs(30);
const DEADLINE: Duration = Duration::from_secs(10);

/// A node in memory and a client of it, both in a runtime that no test enters.
struct World {
    runtime: Runtime,
    client: Client,
    _node: Node,
}

impl World {
    fn new(name: &str) -> Self {
        let runtime = Runtime::new().expect("starts");
        let server = format!("memory://{name}");
        let (node, client) = runtime.block_on(async {
            let config = Settings {
                listen: Some(vec![server.parse().expect("is an address")]),
                data_dir: None,
                admin: None,
                mesh: Mesh { listen: Some(Vec::new()), ..Mesh::default() },
                ..Settings::default()
            };
            let node = Node::start_with(config).await.expect("starts");
            // One call at a time, so that another has to wait for its turn.
            let client = Client::builder().server(&server).max_calls(1).connect().await.expect("connects");
            (node, client)
        });
        Self { runtime, client, _node: node }
    }
}

/// Runs `work` on a new thread and returns its result through a channel.
fn elsewhere<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> mpsc::Receiver<T> {
    let (done, result) = mpsc::sync_channel(1);
    std::thread::spawn(move || done.send(block_on(work)));
    result
}

async fn message(subscription: &mut Subscription) -> Message {
    match subscription.next().await {
        Some(Event::Message(message)) => message,
        other => panic!("unexpected {other:?}"),
    }
}

async fn echo(request: Request) -> Result<Bytes, AppError> {
    Ok(request.body)
}

async fn messages(client: Client) {
    let mut heard = client.subscribe("a.>").await.expect("is subscribed");
    assert!(heard.ready(DEADLINE).await.expect("is known").is_complete());
    assert!(client.settle(DEADLINE).await.expect("is known").is_complete());
    client.publish("a.b", "1").await.expect("is published");
    assert_eq!(message(&mut heard).await.payload(), "1");
    client.message("a.b").payload("2").publish().await.expect("is published");
    assert!(matches!(heard.next_run().await, Some(RunEvent::Run(run)) if run.len() == 1));
    assert_eq!(client.message("a.b").payload("3").report().await.expect("is known").delivered, 1);
    assert_eq!(message(&mut heard).await.payload(), "3");

    let publisher = client.publisher("a.b").expect("is a topic");
    publisher.publish("4").await.expect("is published");
    publisher.try_publish("5").expect("is published");
    publisher.publish_batch(&["6", "7"]).await.expect("is published");
    for expected in ["4", "5", "6", "7"] {
        assert_eq!(message(&mut heard).await.payload(), expected);
    }
    let (report, _) = join!(client.message("a.b").payload("8").acked(DEADLINE), message(&mut heard));
    assert_eq!(report.expect("is known").delivered, 1);
    let (report, _) = join!(publisher.publish_acked("9", DEADLINE), message(&mut heard));
    assert_eq!(report.expect("is known").delivered, 1);
    let (report, _) = join!(publisher.publish_batch_acked(&["10"], DEADLINE), message(&mut heard));
    assert_eq!(report.expect("is known").delivered, 1);
    let unread = publisher.publish_acked("11", Duration::from_millis(50)).await.expect("is known");
    assert_eq!(unread.unknown, 1);
    client.flush().await.expect("is all there");
}

async fn services(client: Client) {
    let mut watch = client.watch_services("things.").await.expect("is watched");
    let announcement = client.announce(Service::new("things.one")).await.expect("is announced");
    let seen = async {
        while !matches!(watch.next().await, Some(ServiceEvent::Changed { name, instances: 1 }) if name == "things.one")
        {
        }
    };
    seen.await;
    assert_eq!(client.lookup("things.one").await.expect("is found").len(), 1);
    assert_eq!(client.lookup_within("things.one", DEADLINE).await.expect("is found").len(), 1);
    assert!(client.services().next().await.expect("is listed").is_some());
    assert_eq!(client.services().all().await.expect("are listed").len(), 1);
    announcement.withdraw().await.expect("is withdrawn");
}

async fn calls(client: Client) {
    let plain = client.serve("echo").handler(echo).await.expect("is served");
    let typed = client.serve("double").typed_handler(async |n: u32| Ok(2 * n)).await.expect("is served");
    let streams = client.serve("back").stream_handler(async |mut request| {
        while let Some(item) = request.items.next().await {
            if request.wants_items() {
                request.sender.send(item).await?;
            }
        }
        Ok(request.body)
    });
    let streams = streams.await.expect("is served");
    assert_eq!(client.call("echo", "1").await.expect("has a result").body, "1");
    assert_eq!(client.call_typed::<_, u32>("double", &21).await, Ok(42));
    assert!(matches!(client.request("nobody", "").await, Err(CallError::NoProvider { .. })));
    // The second one waits for the first.
    let (one, other) = join!(client.call("echo", "1"), client.calling("echo").deadline(DEADLINE).send("2"));
    assert_eq!((one.expect("has a result").body, other.expect("has a result").body), ("1".into(), "2".into()));
    let answers = client.calling("back").stream("3").await.expect("is open");
    assert_eq!(answers.collect::<Vec<_>>().await, [Ok("3".into())]);
    let (mut sender, mut answers) = client.calling("back").open().await.expect("is open");
    let beside = client.calling("echo").deadline(DEADLINE).send("").await;
    assert!(beside.is_ok(), "the stream does not take the only place for a call: {beside:?}");
    sender.send("4").await.expect("is sent");
    assert_eq!(answers.next().await, Some(Ok("4".into())));
    sender.finish().await.expect("is ended");
    assert_eq!(answers.next().await, None);
    let uploaded = client.calling("back").upload(stream::iter(["5"])).await;
    assert!(uploaded.is_ok(), "{uploaded:?}");
    let mut gathered = client.calling("echo").gather("6").await.expect("is open");
    assert_eq!(gathered.next().await.expect("has one").expect("is an answer").result, Ok("6".into()));
    drop(gathered);
    plain.health(ProviderHealth::Degraded);
    plain.stop().await.expect("is withdrawn");
    typed.stop().await.expect("is withdrawn");
    streams.stop().await.expect("is withdrawn");
}

async fn the_end(client: Client) {
    let mut events = client.events();
    let announcement = client.announce("things.two").await.expect("is announced");
    let serving = client.serve("echo").handler(echo).await.expect("is served");
    client.close().await.expect("is closed");
    assert!(matches!(events.next().await, Some(ConnectionEvent::Closed)));
    assert_eq!(announcement.ended().await, AnnounceError::Closed);
    assert_eq!(serving.ended().await, AnnounceError::Closed);
    assert_eq!(client.close().await, Err(FlushError::Closed));
}

#[test]
fn every_method_works_in_any_thread() {
    let World { runtime: _runtime, client, _node } = World::new("any-thread");
    let whole = async move {
        messages(client.clone()).await;
        services(client.clone()).await;
        calls(client.clone()).await;
        the_end(client).await;
    };
    elsewhere(whole).recv_timeout(TIMEOUT).expect("comes to its end");
}

#[test]
fn who_waits_elsewhere_learns_that_the_runtime_has_ended() {
    let World { runtime, client, _node: node } = World::new("ended-runtime");
    let unread = client.subscription("a").policy(Policy::Block);
    let _unread = block_on(unread.subscribe()).expect("is subscribed");
    let mut witness = block_on(client.subscribe("a")).expect("is subscribed");
    let far = Duration::from_secs(600);
    let acked = elsewhere({
        let client = client.clone();
        async move { client.message("a").acked(far).await }
    });
    let late = elsewhere({
        let client = client.clone();
        async move { client.calling("nobody").deadline(far).stream("").await.map(drop) }
    });
    assert_eq!(late.recv_timeout(TIMEOUT).expect("comes to its end"), Ok(()));
    block_on(witness.next()).expect("the other thread has published");
    block_on(client.flush()).expect("is all there");
    runtime.block_on(async { drop(node) });
    let begun = Instant::now();
    drop(runtime);
    let ended = acked.recv_timeout(TIMEOUT).expect("comes to its end");
    assert_eq!(ended, Err(PublishError::Disconnected));
    assert!(begun.elapsed() < TIMEOUT);
    assert_eq!(block_on(client.message("a").acked(far)), Err(PublishError::Closed));
    assert_eq!(block_on(client.call("a", "")), Err(CallError::Closed));
    assert!(matches!(block_on(client.close()), Err(FlushError::Closed | FlushError::Disconnected { .. })));
}
