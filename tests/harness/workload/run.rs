//! Starts the workload's clients, and checks their records at the end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};
use sinew_client::streams::{Bucket, Replicas, Start, StreamConfig};
use sinew_client::{Client, Reconnect};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::clients::{self, END, KEYS, Progress, STEP};
use super::keys::{KeyOperation, check_key};
use super::messages::{Outcome, Received, check_messages};
use crate::{PATIENCE, soon};

const PUBLISHERS: usize = 3;
const KEY_CLIENTS: usize = 4;

/// Short, so that faults cause failed and unknown outcomes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// What to run.
#[derive(Debug, Clone)]
pub struct WorkloadOptions {
    /// The clients are spread over these, and fail over among them.
    pub servers: Vec<String>,
    /// Of the new stream. The bucket is `NAME-kv`.
    pub name: String,
    /// 1, 3 or 5.
    pub replicas: u8,
    /// Messages per second, over all publishers.
    pub rate: f64,
    /// Bytes per message, up to 65,535.
    pub size: u16,
}

impl WorkloadOptions {
    async fn connect(&self, index: usize, timeout: Duration) -> Result<Client> {
        let servers = self.servers.iter().cycle().skip(index).take(self.servers.len());
        let reconnect = Reconnect { max_delay: Duration::from_millis(300), ..Reconnect::default() };
        Ok(Client::builder().servers(servers).reconnect(reconnect).stream_timeout(timeout).connect().await?)
    }

    fn bucket(&self) -> String {
        format!("{}-kv", self.name)
    }
}

/// A running workload: publishers, a reader, a worker and clients of a bucket.
#[derive(Debug)]
pub struct Workload {
    options: WorkloadOptions,
    client: Client,
    progress: Arc<Progress>,
    publishers: Vec<JoinHandle<Vec<Outcome>>>,
    key_clients: Vec<JoinHandle<Result<[Vec<KeyOperation>; KEYS]>>>,
    reader: JoinHandle<Result<Vec<Received>>>,
    worker: JoinHandle<Result<()>>,
}

impl Workload {
    /// Creates the stream and the bucket, and starts the clients.
    pub async fn start(options: WorkloadOptions) -> Result<Self> {
        let (client, name) = (options.connect(0, PATIENCE).await?, &options.name);
        client.replicate(name, Replicas::at_least(options.replicas)).await?;
        client.create_stream(StreamConfig::new(name, [format!("{name}.>")])).await?;
        ensure!(client.stream(name).info().await?.last_seq == 0, "the stream {name} was used before");
        let mut bucket = StreamConfig::bucket(&options.bucket());
        bucket.keep_last = Some(u64::MAX);
        client.create_stream(bucket).await?;

        let reader = tokio::spawn(clients::read(client.stream(name).read(Start::First).await?));
        let consumer = options.connect(1, PATIENCE).await?.stream(name).consumer("checker");
        let worker = tokio::spawn(clients::work(consumer.ack_wait(Duration::from_secs(3)).messages().await?));
        let (progress, mut publishers, mut key_clients) = (Arc::default(), Vec::new(), Vec::new());
        let burst = (options.rate * STEP.as_secs_f64() / PUBLISHERS as f64).ceil() as usize;
        for index in 0..PUBLISHERS {
            let publisher = options.connect(index, WRITE_TIMEOUT).await?.publisher(format!("{name}.{index}"))?;
            publishers.push(tokio::spawn(clients::publish(
                publisher,
                index,
                burst.max(1),
                options.size.into(),
                Arc::clone(&progress),
            )));
        }
        for index in 0..KEY_CLIENTS {
            let bucket =
                Bucket::existing(&options.connect(PUBLISHERS + index, WRITE_TIMEOUT).await?, &options.bucket());
            key_clients.push(tokio::spawn(clients::use_keys(bucket, Arc::clone(&progress))));
        }
        Ok(Self { options, client, progress, publishers, key_clients, reader, worker })
    }

    /// Waits until this many more messages are acknowledged.
    pub async fn advances(&self, messages: u64) -> Result<()> {
        let acknowledged = || self.progress.acknowledged.load(Ordering::Relaxed);
        let goal = acknowledged() + messages;
        soon("acknowledgements", async {
            while acknowledged() < goal {
                sleep(STEP).await;
            }
        })
        .await
    }

    /// Ends the load, reads everything from each running server, and checks it. A majority must be running.
    pub async fn finish(self) -> Result<Value> {
        let Self { options, client, progress, publishers, key_clients, reader, worker } = self;
        progress.stopping.store(true, Ordering::Relaxed);
        let published = try_join_all(publishers).await?;
        progress.end_gap();
        let operations = try_join_all(key_clients).await?.into_iter().collect::<Result<Vec<_>>>()?;
        client.message(format!("{}.end", options.name)).payload(END).durable().await.context("the last message")?;

        let messages = async {
            let mut readers = replay_everywhere(&options).await?;
            check_messages(&published, &readers)?;
            readers.push(soon("the live reader", reader).await???);
            check_messages(&published, &readers).map(|()| readers.len())
        };
        let messages = messages.await;
        let readers = messages.as_ref().ok().copied();
        let mut checks =
            vec![messages.map(drop), async { soon("the worker to get every message", worker).await?? }.await];
        for key in 0..KEYS {
            let history = Bucket::existing(&client, &options.bucket()).history(&key.to_string()).await?;
            let history = history.iter().map(clients::state).collect::<Result<Vec<_>>>()?;
            let operations: Vec<_> = operations.iter().flat_map(|by_key| &by_key[key]).copied().collect();
            checks.push(check_key(&operations, &history).with_context(|| format!("key {key}")));
        }
        let violations: Vec<_> = checks.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
        let count = |wanted| published.iter().flatten().filter(|outcome| **outcome == wanted).count();
        Ok(json!({
            "ok": violations.is_empty(), "violations": violations, "readers": readers,
            "acknowledged": progress.acknowledged.load(Ordering::Relaxed),
            "failed": count(Outcome::Failed), "unknown": count(Outcome::Unknown),
            "longest_gap_ms": progress.gaps.lock().1.as_millis() as u64,
            "key_operations": operations.iter().flatten().map(Vec::len).sum::<usize>(),
        }))
    }
}

async fn replay_everywhere(options: &WorkloadOptions) -> Result<Vec<Vec<Received>>> {
    let mut readers = Vec::new();
    for server in &options.servers {
        let Ok(client) = Client::builder().server(server).stream_timeout(PATIENCE).connect().await else { continue };
        let replay = async { clients::read(client.stream(&options.name).read(Start::First).await?).await };
        readers
            .push(tokio::time::timeout(5 * PATIENCE, replay).await?.with_context(|| format!("replay from {server}"))?);
    }
    Ok(readers)
}
