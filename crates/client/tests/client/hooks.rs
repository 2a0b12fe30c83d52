//! Hooks, and the trace context that follows a handler's work, through a real node in the same process.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sinew_client::streams::JobError;
use sinew_client::{AppError, CallError, Client, Headers, Procedure, Request};
use tokio::sync::mpsc;

use crate::support::{Warnings, embedded};

const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00";
const OTHER: &str = "00-1bf7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-00";

fn context(headers: Headers<'_>) -> String {
    let value = |key| String::from_utf8_lossy(headers.get(key).unwrap_or_default()).into_owned();
    format!("{} {}", value("traceparent"), value("tracestate"))
}

fn builder(node: &sinew_node::Node) -> sinew_client::Builder {
    Client::builder().ignore_environment().realm(node.realm_name()).server(node.client_addresses()[0].to_string())
}

async fn report(request: Request) -> Result<String, AppError> {
    Ok(context(request.headers()))
}

#[tokio::test]
async fn the_context_follows_calls_and_publishes_of_a_handler() -> anyhow::Result<()> {
    let (_node, client) = embedded(|_| {}).await;
    let mut events = client.subscribe("events").await?.messages();
    let _inner = client.serve("inner").handler(report).await?;
    let outer = async |client: Client, _: Request| {
        client.publish("events", "").await?;
        client.message("events").header("traceparent", OTHER).publish().await?;

        let plain = client.call("inner", "").await?.body;
        let streamed = client.calling("inner").stream("").await?.next().await.expect("has an item")?;
        let own = client.calling("inner").traceparent(OTHER).send("").await?.body;
        let full = client.calling("inner").header("big", [0; 4080]).send("").await?.body;
        Ok([plain, streamed, own, full].join(&b'|'))
    };
    let _outer = client.serve("outer").handler_with(client.clone(), outer).await?;

    let reply = client.calling("outer").traceparent(TRACE).header("tracestate", "a=b").send("").await?;
    assert_eq!(reply.body, format!("{TRACE} a=b|{TRACE} a=b|{OTHER} | "));
    for expected in [format!("{TRACE} a=b"), format!("{OTHER} ")] {
        assert_eq!(context(events.next().await.expect("arrives").headers()), expected);
    }

    // The same task handles the next call.
    let reply = client.calling("outer").traceparent("not valid").send("").await?;
    assert_eq!(reply.body, format!(" | |{OTHER} | "));
    Ok(())
}

#[tokio::test]
async fn a_handler_that_passes_on_an_error_logs_where_it_came_from() -> anyhow::Result<()> {
    const RESERVE: Procedure<u32, ()> = Procedure::new("inventory.reserve");
    const TYPED: Procedure<u32, ()> = Procedure::new("orders.typed");

    let warnings = Warnings::record();
    let (_node, client) = embedded(|_| {}).await;
    let _inner =
        client.serve(RESERVE.name()).handler(async |_| Err::<(), _>(AppError::new(400, "no quantity"))).await?;

    let typed = async |client: Client, count, _| Ok(RESERVE.call(&client, &count).await?);
    let _typed = TYPED.serve(&client).handler_with(client.clone(), typed).await?;
    let untyped = async |client: Client, _| Ok(client.call(RESERVE.name(), "").await?.body);
    let _untyped = client.serve("orders.untyped").handler_with(client.clone(), untyped).await?;
    let caught = async |client: Client, _| {
        client.call(RESERVE.name(), "").await.map(drop).map_err(|_| AppError::new(409, "sold out"))
    };
    let _caught = client.serve("orders.caught").handler_with(client.clone(), caught).await?;

    for (name, logged) in [("orders.typed", 1), ("orders.untyped", 1), ("orders.caught", 0)] {
        client.call(name, "2").await.expect_err("fails");
        assert_eq!(warnings.count(&format!("{name} has passed on an error of inventory.reserve")), logged);
    }
    Ok(())
}

#[tokio::test]
async fn hooks_see_refuse_and_extend_calls() -> anyhow::Result<()> {
    let (node, _) = embedded(|_| {}).await;
    let log = Arc::new(Mutex::new(Vec::new()));
    let (handled, called) = (Arc::clone(&log), Arc::clone(&log));
    let builder = builder(&node)
        .wrap_handlers(move |incoming, next| {
            let log = Arc::clone(&handled);
            async move { next.run().await.inspect_err(|error| log.lock().push(format!("{}: {error}", incoming.name))) }
        })
        .wrap_handlers(async |incoming, next| match &incoming.body[..] {
            b"forbidden" => Err(AppError::new(403, "no")),
            _ => next.run().await,
        })
        .wrap_calls(move |call, next| {
            called.lock().push(format!("call {}", call.name()));
            async move { next.run(call.header("tenant", "acme")?).await }
        });
    let client = builder.connect().await?;
    let handler = async |request: Request| {
        assert!(request.body.is_empty(), "boom");
        Ok(request.headers().get("tenant").unwrap_or_default().to_vec())
    };
    let _serving = client.serve("a").handler(handler).await?;

    assert_eq!(client.call("a", "").await?.body, "acme");
    assert_eq!(client.calling("a").stream("").await?.next().await.expect("has an item")?, "acme");
    assert!(matches!(client.call("a", "forbidden").await, Err(CallError::Application { code: 403, .. })));
    assert_eq!(client.call("a", "x").await.expect_err("panics"), CallError::Panicked("boom".to_owned()));

    let (refused, panicked) =
        ("a: application error 403: no", "a: application error 1: the handler has panicked: boom");
    assert_eq!(*log.lock(), ["call a", "call a", "call a", refused, "call a", panicked]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_carries_the_context_through_the_hook_and_keeps_its_kind_of_error() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (node, _) = embedded(|settings| settings.data_dir = Some(directory.path().to_owned())).await;
    let (seen, mut hooked) = mpsc::channel(8);
    let builder = builder(&node).wrap_handlers(move |incoming, next| {
        let seen = seen.clone();
        async move {
            let result = next.run().await;
            if let (true, Err(error)) = (incoming.is_job(), &result) {
                seen.send(format!("{}: {}", incoming.name, String::from_utf8_lossy(&error.body))).await?;
            }
            result
        }
    });
    let client = builder.connect().await?;
    let queue = client.queue("mail").await?;

    let _inner = client.serve("inner").handler(report).await?;
    let push = async |queue: sinew_client::streams::Queue, _| Ok(queue.push("x").await.map(drop)?);
    let _outer = client.serve("outer").handler_with(queue.clone(), push).await?;
    client.calling("outer").deadline(Duration::from_secs(60)).traceparent(TRACE).send("").await?;

    let worker = client.clone();
    let running = queue.messages().await?.runner().max_jobs(1).run_until(std::future::pending(), move |_| {
        let client = worker.clone();
        async move { Err(JobError::give_up(String::from_utf8(client.call("inner", "").await?.body.into())?)) }
    });
    running.await?;
    assert_eq!(hooked.recv().await, Some(format!("mail: {TRACE} ")));

    // An ordinary error would be retried.
    assert_eq!(client.dead_letters("mail").discard().await?, 1);
    Ok(())
}
