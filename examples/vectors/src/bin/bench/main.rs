//! Measures the vector service against its limits, and checks several instances. Runs on Linux, beside a node.

mod data;

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use sinew_client::Client;
use sinew_vectors::calls;
use sinew_vectors::index::{Index, THREADS};

use crate::data::{DIMENSIONS, Vector};

const QUERIES: usize = 5_000;
const RECALL_QUERIES: usize = 200;
const COUNT: usize = 10;
const INSERT_INTERVAL: Duration = Duration::from_millis(10);

/// Measures recall, latency and memory of the vector service.
#[derive(Parser)]
struct Options {
    /// Vectors in the index at the start
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(100..))]
    vectors: u32,
    /// Don't fail because of latency, for a busy machine
    #[arg(long)]
    ignore_latency: bool,
    /// A node whose realm has no vector service
    #[arg(long, env = "SINEW_SERVER", default_value = "tls://127.0.0.1:4400")]
    server: String,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let options = Options::parse();
    let mut source = data::clustered(options.vectors as usize / 50);
    let mut vectors: Vec<_> = source.by_ref().take(options.vectors as usize).collect();
    let queries: Vec<_> = source.by_ref().take(QUERIES).collect();
    let scratch = tempfile::tempdir()?;
    let [first, second] = ["first", "second"].map(|name| scratch.path().join(name).display().to_string());
    let index = build(&vectors)?;
    index.save(&first)?;
    let in_index = time_index(&index, &queries, &mut source);

    let client = sinew_client::connect(&options.server).await?;
    ensure!(
        client.lookup(calls::PUT).await.is_err(),
        "the realm has a vector service, whose vectors this would replace"
    );
    let instance = Instance::start(&options.server, &first)?;
    let as_call = time_calls(&client, &queries, &mut source, &mut vectors).await?;
    let recall = recall(&client, &vectors, &queries[..RECALL_QUERIES]).await?;
    println!("{} vectors, and {} inserted during the calls", options.vectors, vectors.len() - options.vectors as usize);
    let quality = report("recall@10", recall, 0.95..=1.0) & report("peak memory, MB", instance.peak_mb()?, 0.0..=100.0);
    let latency = report_times("in the index", in_index, 0.5) & report_times("as a call", as_call, 1.0);
    check_second_instance(&client, &options.server, &second, &queries[..100]).await?;
    println!("PASS  two instances, restart, deletion, invalid vectors");
    ensure!(quality && (latency || options.ignore_latency), "a limit was missed");
    Ok(())
}

fn build(vectors: &[Vector]) -> Result<Index> {
    let index = Index::open(DIMENSIONS, usize::MAX, None)?;
    let threads = thread::available_parallelism()?.get().min(THREADS);
    thread::scope(|scope| {
        for first in 0..threads {
            let share = (0..).zip(vectors).skip(first).step_by(threads);
            scope.spawn(|| share.for_each(|(id, vector)| index.put(id, vector).expect("the vector is valid")));
        }
    });
    Ok(index)
}

/// Times searches in this process, while another thread inserts.
fn time_index(index: &Index, queries: &[Vector], source: impl Iterator<Item = Vector>) -> Vec<Duration> {
    let time = |query: &Vector| {
        let begun = Instant::now();
        index.find(query, COUNT).expect("the vector is valid");
        begun.elapsed()
    };
    thread::scope(|scope| {
        let (searches, begun) = (scope.spawn(|| queries.iter().map(time).collect()), Instant::now());
        for (n, vector) in (1..).zip(source).take_while(|_| !searches.is_finished()) {
            index.put(1 << 32 | u64::from(n), &vector).expect("the vector is valid");
            thread::sleep((INSERT_INTERVAL * n).saturating_sub(begun.elapsed()));
        }
        searches.join().expect("the searches succeed")
    })
}

/// Times calls one after another, while further vectors are inserted and added to `stored`.
async fn time_calls(
    client: &Client,
    queries: &[Vector],
    source: impl Iterator<Item = Vector>,
    stored: &mut Vec<Vector>,
) -> Result<Vec<Duration>> {
    let mut times = Vec::new();
    let searches = async {
        for query in queries {
            let begun = Instant::now();
            calls::find(client, query, COUNT).await?;
            times.push(begun.elapsed());
        }
        anyhow::Ok(())
    };
    let inserts = async {
        let mut ticks = tokio::time::interval(INSERT_INTERVAL);
        for vector in source {
            ticks.tick().await;
            calls::put(client, stored.len() as u64, &vector).await?;
            stored.push(vector);
        }
        anyhow::Ok(())
    };
    tokio::select! {
        done = searches => done?,
        failed = inserts => failed?,
    }
    Ok(times)
}

async fn recall(client: &Client, vectors: &[Vector], queries: &[Vector]) -> Result<f64> {
    let mut hits = 0;
    for query in queries {
        let exact = data::nearest(vectors, query, COUNT);
        hits += calls::find(client, query, COUNT).await?.iter().filter(|found| exact.contains(&found.id)).count();
    }
    Ok(hits as f64 / (queries.len() * COUNT) as f64)
}

async fn check_second_instance(client: &Client, server: &str, file: &str, vectors: &[Vector]) -> Result<()> {
    let numbered = || (1 << 40..).zip(vectors);
    let found = async || {
        let mut count = 0;
        for (id, vector) in numbered() {
            count += calls::find(client, vector, 100).await?.iter().filter(|found| found.id == id).count();
        }
        anyhow::Ok(count)
    };
    let second = Instance::start(server, file)?;
    for (id, vector) in numbered() {
        calls::put(client, id, &vector.map(|x| -x)).await?;
        calls::put(client, id, vector).await?;
    }
    let before = found().await?;
    ensure!(before * 100 >= vectors.len() * 95, "only {before} of the replaced vectors were found");
    drop(second);
    ensure!((1..before).contains(&found().await?), "the instances did not share the vectors");
    let _second = Instance::start(server, file)?;
    ensure!(found().await? == before, "the restart lost vectors");
    for (id, _) in numbered() {
        calls::remove(client, id).await?;
    }
    ensure!(found().await? == 0, "deleted vectors were found");
    for invalid in [&[1.0][..], &[0.0; DIMENSIONS], &[f32::NAN; DIMENSIONS]] {
        ensure!(calls::put(client, 1, invalid).await.is_err(), "an invalid vector was stored");
    }
    Ok(())
}

fn report(what: &str, value: f64, limits: std::ops::RangeInclusive<f64>) -> bool {
    let ok = limits.contains(&value);
    println!("{}  {what}: {value:.3} (limits {limits:?})", if ok { "PASS" } else { "FAIL" });
    ok
}

fn report_times(what: &str, mut times: Vec<Duration>, max_mean_ms: f64) -> bool {
    times.sort();
    let (mean, p99) = (times.iter().sum::<Duration>() / times.len() as u32, times[times.len() * 99 / 100]);
    report(&format!("{what}, mean ms"), mean.as_secs_f64() * 1e3, 0.0..=max_mean_ms)
        & report(&format!("{what}, p99 ms"), p99.as_secs_f64() * 1e3, 0.0..=5.0)
}

/// A process of the service. Dropping it sends SIGTERM and waits.
struct Instance(Child);

impl Instance {
    fn start(server: &str, file: &str) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?.with_file_name("sinew-vectors"));
        command.args(["--server", server, "--file", file, "--dimensions", &DIMENSIONS.to_string()]);
        let mut instance = Self(command.stdout(Stdio::piped()).spawn().context("cannot start sinew-vectors")?);
        let output = BufReader::new(instance.0.stdout.take().context("no output")?);
        output.lines().next().context("sinew-vectors ended before it was ready")??;
        Ok(instance)
    }

    fn peak_mb(&self) -> Result<f64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0.id()))?;
        let kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1).context("no VmHWM")?;
        Ok(kib.parse::<f64>()? * 1024.0 / 1e6)
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let stopped = Command::new("sh").args(["-c", &format!("kill {}", self.0.id())]).status();
        if let Err(error) = stopped.and_then(|_| self.0.wait()) {
            eprintln!("cannot stop sinew-vectors: {error}");
        }
    }
}
