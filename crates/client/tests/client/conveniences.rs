//! Graceful stops, retries, stream helpers, spans and the blocking API, against a real node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use sinew_client::{
    AppError, CallError, Client, ConnectError, Error, Event, Executed, Message, Messages, PublishError, Reconnect,
    Request, SubscribeError, blocking,
};
use sinew_node::{Node, Settings};
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_secs(30);
const MOMENT: Duration = Duration::from_millis(100);

async fn start(name: &str) -> (Node, Client) {
    let node = Node::start_with(Settings::embedded(name)).await.expect("starts");
    (node, sinew_client::connect(format!("memory://{name}")).await.expect("connects"))
}

async fn publish_numbers(client: &Client, numbers: std::ops::Range<u32>) -> Result<(), Error> {
    for number in numbers {
        client.publish("jobs", format!("{number:200}")).await?;
    }
    Ok(())
}

async fn numbers(messages: &mut Messages, count: usize) -> Vec<u32> {
    let numbers = messages.take(count).map(|message| message.json::<u32>().expect("is a number"));
    timeout(DEADLINE, numbers.collect()).await.expect("ends in time")
}

async fn mirror(mut request: Request) -> Result<Bytes, AppError> {
    while let Some(item) = request.items.next().await {
        if item == "fail" {
            return Err(AppError::text("bad item"));
        }
        request.sender.send(item).await?;
    }
    Ok(request.body)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_subscription_yields_everything_published_before() -> Result<(), Error> {
    let (_node, client) = start("stop").await;
    for (window, count) in [(1 << 20, 0), (1 << 20, 1), (1 << 20, 10_000), (4 << 10, 1_000), (1, 20)] {
        let mut jobs = client.subscription("jobs").window(window).subscribe().await?.messages();
        publish_numbers(&client, 0..count).await?;
        jobs.stop().await?;
        assert_eq!(client.message("jobs").report().await?.matched, 0);
        let read = numbers(&mut jobs, usize::MAX).await;
        assert!(read.iter().copied().eq(0..count), "{} of {count}, window {window}", read.len());
        assert_eq!(jobs.stop().await, Ok(()));
        assert_eq!(jobs.into_events().end_reason(), Some(SubscribeError::Stopped));
    }
    let mut late = client.subscribe("jobs").await?;
    client.close().await?;
    assert_eq!(late.stop().await, Err(SubscribeError::Closed));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_stops_under_load_neither_loses_nor_repeats_a_message() -> Result<(), Error> {
    let (_node, client) = start("stop-member").await;
    let member = client.subscription("jobs").queue_group("workers").window(32 << 10);
    let mut leaving = member.clone().subscribe().await?.messages();
    let mut staying = member.subscribe().await?.messages();
    publish_numbers(&client, 0..5_000).await?;
    let mut read = numbers(&mut leaving, 3).await;
    let (stopped, published) = tokio::join!(leaving.stop(), publish_numbers(&client, 5_000..10_000));
    stopped?;
    published?;
    read.extend(numbers(&mut leaving, usize::MAX).await);
    read.extend(numbers(&mut staying, 10_000 - read.len()).await);
    staying.stop().await?;
    read.extend(numbers(&mut staying, usize::MAX).await);
    read.sort_unstable();
    assert!(read.into_iter().eq(0..10_000));
    Ok(())
}

#[tokio::test]
async fn the_last_member_that_stops_gets_each_message_or_is_told_of_it() -> Result<(), Error> {
    let (_node, client) = start("stop-last-member").await;
    let mut last = client.subscription("jobs").queue_group("workers").window(32 << 10).subscribe().await?;
    publish_numbers(&client, 0..5_000).await?;
    client.flush().await?;
    last.stop().await?;

    let (mut read, mut missed) = (0, 0);
    while let Some(event) = last.next().await {
        if let Event::Lagged(count) = event { missed += count } else { read += 1 }
    }
    assert!(read > 0 && read + missed == 5_000, "read {read}, missed {missed}");
    Ok(())
}

#[tokio::test]
async fn stopping_confirms_the_acked_messages_that_it_keeps() -> Result<(), Error> {
    let (_node, client) = start("stop-acked").await;
    let mut jobs = client.subscribe("jobs").await?.messages();
    let (report, stopped) = tokio::join!(client.message("jobs").json(&7).acked(DEADLINE), jobs.stop());
    assert_eq!((report?.delivered, stopped), (1, Ok(())));
    assert_eq!(numbers(&mut jobs, usize::MAX).await, [7]);
    Ok(())
}

#[tokio::test]
async fn the_first_connection_is_retried_on_request() -> Result<(), Error> {
    let builder = || Client::builder().server("memory://late").retry_first();
    let limited = builder().reconnect(Reconnect { max_attempts: Some(1), ..Reconnect::default() });
    assert!(matches!(limited.connect().await, Err(ConnectError::Dial(_))));
    let mut connecting = Box::pin(builder().connect());
    assert!(timeout(MOMENT, &mut connecting).await.is_err());
    let (node, _) = start("late").await;
    let client = connecting.await?;
    assert!(builder().realm("other").connect().await.expect_err("is refused").is_final());

    let mut events = client.events().map(|event| event.to_string());
    node.shutdown().await;
    assert!(events.next().await.expect("has one").starts_with("disconnected: the node said goodbye"));
    let _node = start("late").await;
    assert!(events.any(async |text| text == "connected to memory://late").await);
    Ok(())
}

#[tokio::test]
async fn patient_calls_wait_for_a_provider() -> Result<(), Error> {
    let (_node, client) = start("patient").await;
    let call = || client.calling("mirror").deadline(DEADLINE).patient();
    let error = call().deadline(MOMENT).send("").await.expect_err("has no provider");
    assert_eq!(error.executed(), Executed::No, "{error}");
    let mut both = Box::pin(async { tokio::try_join!(call().send("a"), call().stream("b")) });
    assert!(timeout(MOMENT, &mut both).await.is_err());
    let _serving = client.serve("mirror").stream_handler(mirror).await?;
    let (reply, mut answers) = both.await?;
    assert_eq!((reply.body, answers.next().await), ("a".into(), Some(Ok("b".into()))));

    let calls = Arc::new(Mutex::new(0));
    let failing = client.serve("fail").handler_with(Arc::clone(&calls), async |calls, _| {
        *calls.lock() += 1;
        Err::<(), _>(AppError::text("no"))
    });
    let _failing = failing.await?;
    assert!(matches!(client.calling("fail").patient().send("").await, Err(CallError::Application { .. })));
    assert_eq!(*calls.lock(), 1);
    Ok(())
}

#[tokio::test]
async fn patient_calls_outlast_an_overload() -> Result<(), Error> {
    let mut config = Settings::embedded("overload");
    (config.limits.provider_queue, config.limits.provider_overflow) = (2, 0);
    let _node = Node::start_with(config).await.expect("starts");
    let client = sinew_client::connect("memory://overload").await?;
    let _serving = client.serve("mirror").concurrency(1).handler(mirror).await?;
    let call = || client.calling("mirror").deadline(DEADLINE);
    let plain = join_all((0..20).map(|_| call().send(""))).await;
    assert!(plain.iter().any(|result| matches!(result, Err(CallError::Overloaded { .. }))));
    for result in join_all((0..20).map(|_| call().patient().send(""))).await {
        result?;
    }
    Ok(())
}

#[tokio::test]
async fn an_exchange_streams_both_ways_and_reports_the_real_error() -> Result<(), Error> {
    let (_node, client) = start("exchange").await;
    let _serving = client.serve("mirror").stream_handler(mirror).await?;
    let call = || client.calling("mirror").deadline(DEADLINE);
    // More than all windows on the path hold.
    let parts: Vec<Bytes> = (0..200).map(|n| vec![n; 100_000].into()).collect();
    let back: Vec<_> = call().exchange(stream::iter(parts.iter().cloned())).await?.try_collect().await?;
    assert!(back == parts);

    let endless = stream::iter(["a", "fail"]).chain(stream::repeat("b"));
    let answers: Vec<_> = tokio::spawn(call().exchange(endless)).await.expect("no panic")?.collect().await;
    assert_eq!(answers, [Ok("a".into()), Err(CallError::Application { code: 1, body: "bad item".into() })]);
    let answers: Vec<_> = call().try_exchange(stream::iter([Ok("a"), Err("disk")])).await?.collect().await;
    assert_eq!(answers, [Err(CallError::Input("disk".into()))]);
    Ok(())
}

#[tokio::test]
async fn an_upload_whose_input_fails_never_looks_complete() -> Result<(), Error> {
    let (_node, client) = start("upload").await;
    let complete = Arc::new(Mutex::new(Vec::new()));
    let serving = client.serve("count").stream_handler_with(Arc::clone(&complete), async |complete, request| {
        let count = request.items.count().await;
        complete.lock().push(count);
        Ok(())
    });
    let serving = serving.await?;
    let failed = client.calling("count").try_upload(stream::iter([Ok("a"), Err("disk")])).await;
    assert_eq!(failed, Err(CallError::Input("disk".into())));
    // Spawned, to check that the futures are `Send` inside an async block.
    let uploads = tokio::spawn(async move {
        client.calling("count").try_upload(stream::iter([std::io::Result::Ok("a"), Ok("b")])).await?;
        client.calling("count").upload(stream::iter(["a", "b", "c"])).await
    });
    uploads.await.expect("no panic")?;
    serving.stop().await?;
    assert_eq!(*complete.lock(), [2, 3]);
    Ok(())
}

#[tokio::test]
async fn a_draft_is_published_without_waiting_until_the_queue_is_full() -> Result<(), Error> {
    let (_node, client) = start("try").await;
    let mut jobs = client.subscribe("jobs").await?.messages();
    client.message("jobs").id("one").header("a", "1").json(&7).try_publish()?;
    let received = jobs.next().await.expect("arrives").with_header("b", "2")?;
    let made = Message::new("jobs", "7")?.with_header("a", "1")?.with_header("b", "2")?;
    assert_eq!(
        (received.topic(), received.payload(), received.headers()),
        (made.topic(), made.payload(), made.headers())
    );
    assert_eq!((received.id(), made.id()), (Some(&b"one"[..]), None));

    let large = client.message("other").payload(vec![0; 300 << 10]);
    assert_eq!([large.try_publish(), large.try_publish()], [Ok(()), Err(PublishError::Full)]);
    assert_eq!(large.require_subscribers().try_publish(), Err(PublishError::NeedsAnswer));
    Ok(())
}

#[tokio::test]
async fn a_handler_is_tested_without_a_node() -> Result<(), Error> {
    let mut request = Request::new("end").with_header("a", "1")?.with_deadline(MOMENT).with_items(["x", "y"]);
    let sent = request.capture_items();
    assert!(request.wants_items() && request.time_left() <= MOMENT);
    assert_eq!(request.headers().get("a"), Some(&b"1"[..]));
    assert_eq!(mirror(request).await, Ok("end".into()));
    assert_eq!(sent.collect::<Vec<_>>().await, ["x", "y"]);
    Ok(())
}

#[tokio::test]
async fn each_call_has_a_span_on_both_sides() -> Result<(), Error> {
    let log = tempfile::NamedTempFile::new().expect("is created");
    let subscriber = tracing_subscriber::fmt().with_env_filter("sinew_client=debug,handler=info").with_ansi(false);
    subscriber.with_writer(log.reopen().expect("opens")).init();
    let (_node, client) = start("spans").await;
    let serving = client.serve("traced").handler(async |_| {
        tracing::info!(target: "handler", "working");
        Err::<(), _>(AppError::text("no"))
    });
    let _serving = serving.await?;
    client.call("traced", "").await.expect_err("fails");
    let log = std::fs::read_to_string(log.path()).expect("is read");
    assert!(
        log.contains(&format!("serve{{procedure=\"traced\" caller={}}}: handler: working", client.peer_id())),
        "{log}"
    );
    assert!(
        log.lines().any(|line| line.contains("call{procedure=\"traced\"}") && line.contains("error 1: no")),
        "{log}"
    );
    Ok(())
}

#[test]
fn a_client_without_a_name_is_listed_by_its_process() {
    use std::io::{Read, Write};

    let runtime = tokio::runtime::Runtime::new().expect("starts");
    let config = Settings { admin: Some(([127, 0, 0, 1], 0).into()), ..Settings::embedded("named") };
    let node = runtime.block_on(Node::start_with(config)).expect("starts");
    let _client = blocking::connect("memory://named").expect("connects");
    let mut http = std::net::TcpStream::connect(node.admin_address().expect("has one")).expect("connects");
    http.write_all(b"GET /api/v1/clients HTTP/1.0\r\nHost: localhost\r\n\r\n").expect("is sent");
    let mut list = String::new();
    http.read_to_string(&mut list).expect("is answered");
    let program = std::env::current_exe().expect("is known");
    let name = format!("\"{}[{}]\"", program.file_name().expect("has one").display(), std::process::id());
    assert!(list.contains(&name), "{name} in {list}");
}

#[test]
fn a_blocking_client_needs_no_runtime() -> Result<(), Error> {
    let runtime = tokio::runtime::Runtime::new().expect("starts");
    let listen = ["quic://127.0.0.1:0", "tls://127.0.0.1:0"].map(|url| url.parse().expect("is an address"));
    let config = Settings {
        listen: Some(listen.into()),
        mesh: sinew_node::Mesh { listen: Some(Vec::new()), ..Default::default() },
        ..Settings::embedded("blocking")
    };
    let node = runtime.block_on(Node::start_with(config)).expect("starts");
    assert!(blocking::connect("memory://nobody").is_err());
    for server in node.client_addresses().iter().map(ToString::to_string) {
        let client = blocking::connect(&server)?;
        let mut log = client.subscribe("log")?;
        let mut group = client.subscribe_with("log", |options| options.queue_group("readers"))?.messages();
        assert!(log.next_timeout(Duration::from_millis(1))?.is_none());
        blocking::connect(&server)?.publish("log", "sent on drop")?;
        assert!(matches!(log.next_timeout(DEADLINE)?, Some(Event::Message(_))));
        assert_eq!(group.next().expect("arrives").payload(), "sent on drop");

        let logger = client.clone();
        let serving = client.serve("divide", move |request| {
            logger.publish("log", "called")?;
            logger.flush()?;
            Ok((84 / request.json::<u32>()?).to_string())
        })?;
        assert!(matches!(client.call("divide", "0"), Err(CallError::Panicked(_))));
        assert_eq!(client.call_typed("divide", &2), Ok(42));
        assert_eq!(client.lookup("divide")?.len(), 1);
        serving.stop()?;
        log.stop()?;
        assert_eq!(log.by_ref().count(), 2);
        client.close()?;
        assert!(matches!(log.next_timeout(DEADLINE), Err(SubscribeError::Stopped)));
        assert_eq!(client.call("divide", "1"), Err(CallError::Closed));
    }
    Ok(())
}
