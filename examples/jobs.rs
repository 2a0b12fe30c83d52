//! A job service with typed arguments and errors, retries, cancellation and large streams.
//!
//! Start a node with `sinew up`, then `cargo run -p sinew-examples --example jobs -- serve`. In another terminal, run
//! it with `call [COUNT] [MS]`, `file [MIB]` or `cancel`. `SINEW_SERVER` selects the node.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use sinew_client::{AppError, Client, HandlerError, Procedure, ProcedureError, Request};
use tokio_util::sync::CancellationToken;

/// In a larger project, this declaration and its types are in a crate that the service and its callers share.
const RESIZE: Procedure<Resize, Resized, ResizeError> = Procedure::new("images.resize").error_code(1000);

#[derive(Serialize, Deserialize)]
struct Resize {
    name: String,
    width: u32,
    work_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Resized {
    name: String,
    width: u32,
    took_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
enum ResizeError {
    TooWide(u32),
    Cancelled,
}

/// Simulates CPU work that stops early if the caller has given up.
fn resize(job: Resize, cancelled: &CancellationToken) -> Result<Resized, ResizeError> {
    if job.width > 10_000 {
        return Err(ResizeError::TooWide(job.width));
    }
    for _ in 0..job.work_ms / 5 {
        if cancelled.is_cancelled() {
            println!("gave up {}", job.name);
            return Err(ResizeError::Cancelled);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(Resized { name: job.name, width: job.width, took_ms: job.work_ms })
}

async fn handle_resize(job: Resize, request: Request) -> Result<Resized, HandlerError<ResizeError>> {
    if request.time_left() < Duration::from_millis(job.work_ms) {
        return Err(AppError::new(408, "cannot finish before the deadline").into());
    }
    // A cancelled call drops this future, and the guard then signals the worker thread.
    let cancelled = CancellationToken::new();
    let _guard = cancelled.clone().drop_guard();
    let result = tokio::task::spawn_blocking(move || resize(job, &cancelled)).await?;
    result.map_err(HandlerError::Declared)
}

/// Sends a stream back, part by part.
async fn handle_mirror(mut request: Request) -> Result<(), AppError> {
    let mut bytes = 0;
    while let Some(part) = request.items.next().await {
        bytes += part.len();
        request.sender.send(part).await?;
    }
    println!("mirrored {bytes} bytes");
    Ok(())
}

async fn serve(client: &Client) -> Result<()> {
    let resizer = RESIZE.serve(client).concurrency(4).idempotent().handler(handle_resize).await?;
    let mirror = client.serve("images.mirror").concurrency(2).stream_handler(handle_mirror).await?;
    tokio::spawn(client.events().for_each(async |event| println!("connection: {event}")));
    println!("serving");
    tokio::signal::ctrl_c().await?;
    println!("waiting for {} open jobs", resizer.open_calls());
    tokio::try_join!(resizer.stop(), mirror.stop())?;
    Ok(())
}

/// Runs `count` jobs, 16 at a time. Job 3 is too wide, to show a typed error.
async fn call(client: &Client, count: u64, work_ms: u64) {
    let start = Instant::now();
    let jobs = stream::iter(0..count).map(async |n| {
        let job = Resize { name: format!("job-{n}"), width: if n == 3 { 20_000 } else { 200 }, work_ms };
        // `patient` retries while no process serves this name, or all that do are overloaded.
        let call = RESIZE.calling(client).deadline(Duration::from_secs(20)).idempotent().patient();
        call.send(&job).await.map_err(|error| match error {
            ProcedureError::Declared { error, .. } => println!("job-{n} was rejected: {error:?}"),
            ProcedureError::Call(error) => println!("job-{n} failed: {error}"),
        })
    });
    let good = jobs.buffer_unordered(16).filter_map(async |result| result.ok()).count().await;
    println!("{good} of {count} succeeded in {:?}", start.elapsed());
}

async fn file(client: &Client, mib: u64) -> Result<()> {
    let content: Vec<u8> = (0..mib << 20).map(|n| (n * 7 + n / 251) as u8).collect();
    let start = Instant::now();
    let parts = stream::iter(content.chunks(64 << 10).map(Vec::from));
    let answers = client.calling("images.mirror").deadline(Duration::from_secs(60)).exchange(parts).await?;
    let back = answers.try_collect::<Vec<_>>().await?.concat();
    println!("{} bytes there and back in {:?}, equal: {}", back.len(), start.elapsed(), back == content);
    Ok(())
}

/// Dropping a call's future, here by a timeout, cancels the job at its provider, the process that runs `serve`.
async fn cancel(client: &Client) {
    let job = Resize { name: "unwanted".into(), width: 1, work_ms: 5_000 };
    let call = RESIZE.call(client, &job);
    println!("{:?}", tokio::time::timeout(Duration::from_millis(300), call).await);
}

#[tokio::main]
async fn main() -> Result<()> {
    let number = |at, default| std::env::args().nth(at).map_or(Ok(default), |text| text.parse::<u64>());
    let client = Client::builder().connect().await?;
    match std::env::args().nth(1).as_deref() {
        Some("serve") => serve(&client).await?,
        Some("call") => call(&client, number(2, 20)?, number(3, 200)?).await,
        Some("file") => file(&client, number(2, 20)?).await?,
        Some("cancel") => cancel(&client).await,
        _ => bail!("usage: jobs serve | call [COUNT] [MS] | file [MIB] | cancel"),
    }
    Ok(client.close().await?)
}
