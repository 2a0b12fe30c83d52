//! Arrays reach the clients that read them unchanged, and all others as JSON.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sinew_client::arrays::{self, Array};
use sinew_client::streams::{ReadEvent, Start, StreamConfig};
use sinew_client::{AppError, CallError, Client, Event, Executed, Request, Response, Subscription};
use sinew_tests::{Cluster, Launch, Node, PATIENCE, fetch, sinew, soon};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Frame {
    camera: String,
    pixels: Array<f32>,
}

fn frame() -> Frame {
    Frame { camera: "$array.0".to_owned(), pixels: Array::new([2, 1], vec![1.5, -2.0]).expect("fits") }
}

fn frame_as_lists() -> Value {
    json!({ "camera": "$array.0", "pixels": [[1.5], [-2.0]] })
}

fn mask() -> Array<f32> {
    vec![0.0, f32::NEG_INFINITY].into()
}

/// Its JSON has about three times as many bytes.
fn bytes(len: usize) -> Array<u8> {
    (0..len).map(|at| at as u8).collect::<Vec<_>>().into()
}

fn payload_of(value: &impl Serialize) -> Result<Bytes> {
    Ok(Response::json(value).map_err(anyhow::Error::msg)?.body)
}

/// A client that reads arrays, and one that does not.
async fn clients(first: &Node, second: &Node) -> Result<(Client, Client)> {
    let builder =
        |node: &Node| Client::builder().server(node.url("tls")).call_deadline(PATIENCE).stream_timeout(PATIENCE);
    Ok((builder(first).arrays().connect().await?, builder(second).connect().await?))
}

/// The next payload, or the size of a gap.
async fn next(subscription: &mut Subscription) -> Result<Result<Bytes, u64>> {
    match soon("an event", subscription.next()).await?.context("the subscription has ended")? {
        Event::Message(message) => Ok(Ok(message.into_payload())),
        Event::Lagged(missed) => Ok(Err(missed)),
        other => bail!("unexpected {other:?}"),
    }
}

fn lists(payload: Result<Bytes, u64>) -> Result<Value> {
    Ok(serde_json::from_slice(&payload.ok().context("a gap")?)?)
}

#[test]
fn a_type_gets_arrays_where_it_names_them_and_lists_elsewhere() -> Result<()> {
    #[derive(Deserialize)]
    struct Mixed {
        a: Vec<u8>,
        b: Array<f64>,
    }
    #[derive(Deserialize)]
    struct OnlyFirst {
        a: Array<u16>,
    }
    #[derive(Serialize)]
    struct Sent {
        a: Array<u8>,
        b: Array<f32>,
    }

    let payload = payload_of(&Sent { a: bytes(2), b: mask() })?;
    let Mixed { a, b } = arrays::parse(&payload)?;
    ensure!(a == [0, 1] && b.data() == [0.0, f64::NEG_INFINITY]);
    ensure!(arrays::parse::<OnlyFirst>(&payload)?.a.data() == [0, 1]);
    ensure!(arrays::parse::<Value>(&payload).is_err_and(|error| error.to_string().contains("infinity")));

    ensure!(arrays::parse::<Value>(&payload_of(&frame())?)? == frame_as_lists());
    ensure!(serde_json::to_value(frame())? == frame_as_lists());
    ensure!(arrays::parse::<Frame>(&frame_as_lists().to_string().into())? == frame());
    for ragged in ["[[1],[2,3]]", "[1,[2]]", "[[1],2]", "[[],[1]]", r#""$array.0""#] {
        ensure!(arrays::parse::<Array<u8>>(&ragged.into()).is_err(), "{ragged}");
    }
    Ok(())
}

#[tokio::test]
async fn a_subscriber_gets_arrays_or_lists_or_a_gap() -> Result<()> {
    let cluster = Cluster::joined(2, &[]).await?;
    let (sender, plain) = clients(&cluster.nodes[0], &cluster.nodes[1]).await?;
    let (reader, _) = clients(&cluster.nodes[1], &cluster.nodes[1]).await?;
    let (mut raw, mut converted) = (reader.subscribe("frames").await?, plain.subscribe("frames").await?);
    tokio::try_join!(reader.settle(PATIENCE), plain.settle(PATIENCE))?;

    sender.publish("frames", "1").await?;
    sender.message("frames").json(&frame()).publish().await?;
    sender.message("frames").json(&mask()).publish().await?;
    sender.message("frames").header("Sinew-Kind", "arrays").payload("malformed").publish().await?;
    sender.message("frames").json(&bytes(400_000)).publish().await?;
    sender.publish("frames", "2").await?;

    for sent in ["1".into(), payload_of(&frame())?, payload_of(&mask())?] {
        ensure!(next(&mut raw).await? == Ok(sent));
    }
    ensure!(lists(next(&mut converted).await?)? == 1);
    ensure!(lists(next(&mut converted).await?)? == frame_as_lists());
    let mut missed = 0;
    while let Err(messages) = next(&mut converted).await? {
        missed += messages;
    }
    ensure!(missed == 3);
    Ok(())
}

#[tokio::test]
async fn a_view_is_incomplete_while_json_cannot_hold_a_value() -> Result<()> {
    let node = Node::start(&[]).await?;
    let (sender, plain) = clients(&node, &node).await?;
    sender.message("last.a").json(&frame()).retain().report().await?;

    let mut view = plain.retained("last.*").await?;
    soon("the view", view.wait_complete()).await??;
    ensure!(lists(Ok(view.get("last.a").context("a value")?.into_payload()))? == frame_as_lists());

    sender.message("last.a").json(&mask()).retain().report().await?;
    while view.is_complete() || view.get("last.a").is_some() {
        soon("a change", view.next()).await?.context("the view has ended")?;
    }
    Ok(())
}

#[tokio::test]
async fn arguments_and_results_of_any_size_are_converted() -> Result<()> {
    let cluster = Cluster::joined(2, &[]).await?;
    let (reader, plain) = clients(&cluster.nodes[0], &cluster.nodes[1]).await?;
    let make = async |len: Option<usize>| Ok((len.map(bytes), len.is_none().then(mask)));
    let count = async |request: Request| Response::json(&serde_json::from_slice::<Vec<u8>>(&request.body)?.len());
    let _servings = (reader.serve("make").typed_handler(make).await?, plain.serve("count").handler(count).await?);
    tokio::try_join!(reader.settle(PATIENCE), plain.settle(PATIENCE))?;

    // One frame before and after the conversion, only before it, and more than a window.
    for len in [3, 40_000, 600_000] {
        let reply = plain.call("make", len.to_string()).await?;
        ensure!(serde_json::from_slice::<(Array<u8>, ())>(&reply.body)?.0 == bytes(len) && reply.headers().is_empty());
        ensure!(reader.call_typed::<_, usize>("count", &bytes(len)).await? == len);
    }
    let answer = plain.calling("make").gather("2").await?.next().await.context("an answer")??;
    ensure!(answer.result? == "[[0,1],null]");

    ensure!(reader.call_typed::<_, ((), Array<f32>)>("make", &()).await?.1 == mask());
    let error = plain.call("make", "null").await.err();
    ensure!(matches!(error, Some(CallError::Application { code: 406, .. })), "{error:?}");
    for len in [1, 100_000] {
        let error = reader.call_typed::<_, usize>("count", &Array::from(vec![f32::NAN; len])).await.err();
        ensure!(error.as_ref().is_some_and(|error| error.executed() == Executed::No), "{error:?}");
    }
    Ok(())
}

#[tokio::test]
async fn items_are_converted_in_both_directions_and_keep_their_order() -> Result<()> {
    let node = Node::start(&[]).await?;
    let (reader, plain) = clients(&node, &node).await?;
    let echo = async |mut request: Request| {
        while let Some(item) = request.items.next().await {
            request.sender.send_marked(item, request.items.mark()).await?;
        }
        Ok::<_, AppError>(())
    };
    let _servings = (
        plain.serve("echo.plain").endless().stream_handler(echo).await?,
        reader.serve("echo.raw").endless().stream_handler(echo).await?,
    );

    // The node converts for the provider in the first two cases, and for the caller in the third.
    for call in [reader.calling("echo.plain"), reader.calling("echo.plain").endless(), plain.calling("echo.raw")] {
        let (mut items, mut answers) = call.open().await?;
        let lengths = [1, 300_000, 0, 70_000, 2];
        let send = async {
            for len in lengths {
                items.send_json(&bytes(len)).await?;
                items.send(vec![b'x'; len]).await?;
            }
            anyhow::Ok(())
        };
        let receive = async {
            for len in lengths {
                ensure!(answers.next().await.context("an item")?? == serde_json::to_vec(&bytes(len))?);
                ensure!(answers.mark().is_none() && answers.next().await.context("an item")??.len() == len);
            }
            Ok(())
        };
        soon("the items", async { tokio::try_join!(send, receive) }).await??;

        items.send_json(&mask()).await?;
        let end = soon("the end", answers.next()).await?.context("an error")?;
        ensure!(format!("{end:?}").contains("infinity"), "{end:?}");
    }
    Ok(())
}

#[tokio::test]
async fn stored_arrays_stay_arrays_and_other_readers_get_lists() -> Result<()> {
    let mut launch = Launch::new(&[])?;
    let http = launch.admin.replace(":4600", ":4700");
    launch.listen.push(format!("http://{http}"));
    let node = launch.start().await?;
    let (reader, plain) = clients(&node, &node).await?;

    reader.create_stream(StreamConfig::new("frames", ["frames"])).await?;
    reader.message("frames").json(&frame()).durable().await?;
    reader.message("frames").json(&mask()).durable().await?;
    reader.message("frames").payload(frame_as_lists().to_string()).durable().await?;

    let (raw, converted) = (stored(&reader).await?, stored(&plain).await?);
    ensure!(
        raw.0[..2] == [payload_of(&frame())?, payload_of(&mask())?] && arrays::parse::<Frame>(&raw.0[2])? == frame()
    );
    ensure!(converted.1 == 1 && converted.0.len() == 2 && lists(Ok(converted.0[0].clone()))? == frame_as_lists());

    let bucket = reader.bucket("models").await?;
    bucket.put_json("frame", &frame()).await?;
    reader.transaction().put(bucket.put_json("mask", &mask())).commit().await?;
    ensure!(bucket.put_json("nan", &f32::NAN).await.is_err() && bucket.get("nan").await?.is_none());
    ensure!(bucket.get("mask").await?.context("a value")?.json::<Array<f32>>()? == mask());
    ensure!(plain.bucket("models").await?.get("frame").await?.context("a value")?.json::<Frame>()? == frame());
    ensure!(plain.bucket("models").await?.get("mask").await.is_err());

    let shown = sinew(&["kv", "get", "models/frame", "--server", &node.url("tls")]).await?.stdout;
    ensure!(serde_json::from_str::<Value>(&shown)? == frame_as_lists());
    let (status, body) = fetch(node.place(), http.parse()?, "/kv/models/frame").await?;
    ensure!(status == 200 && serde_json::from_str::<Value>(&body)? == frame_as_lists(), "{status} {body}");
    Ok(())
}

/// The payloads of the stream, and the number of those that the client has missed.
async fn stored(client: &Client) -> Result<(Vec<Bytes>, u64)> {
    let mut reader = client.stream("frames").read(Start::First).await?;
    let (mut payloads, mut gaps) = (Vec::new(), 0);
    loop {
        match soon("a stored message", reader.next()).await?? {
            ReadEvent::Message(message) => payloads.push(message.payload().clone()),
            ReadEvent::Lagged(missed) => gaps += missed,
            ReadEvent::CaughtUp => return Ok((payloads, gaps)),
            _ => {}
        }
    }
}

#[tokio::test]
async fn a_job_that_json_cannot_hold_goes_to_a_worker_that_reads_arrays() -> Result<()> {
    let node = Node::start(&[]).await?;
    let (reader, plain) = clients(&node, &node).await?;
    let queue = reader.queue("work").await?;
    queue.push_json(&mask()).await?;
    queue.push_json(&frame()).await?;

    let mut worker = plain.queue("work").await?.messages().await?;
    let job = soon("a job", worker.next()).await?.context("the worker has ended")?;
    ensure!(lists(Ok(job.payload().clone()))? == frame_as_lists());
    job.ack().await?;
    drop(worker);

    let job = soon("a job", queue.messages().await?.next()).await?.context("the worker has ended")?;
    ensure!(job.json::<Array<f32>>()? == mask());

    let ticks = reader.queue("ticks").await?;
    ticks.schedule_json("tick", &mask()).every(Duration::from_secs(1)).await?;
    let job = soon("a tick", ticks.messages().await?.next()).await?.context("the worker has ended")?;
    ensure!(job.json::<Array<f32>>()? == mask());
    Ok(())
}
