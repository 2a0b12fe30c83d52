//! Runs the workload for fault tests of streams, and prints its result as one JSON line.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use sinew_tests::workload::{Workload, WorkloadOptions};
use tokio::signal::unix::{SignalKind, signal};

const USAGE: &str = "\
usage: stream-workload --server URL,URL,... [--secs 60] [--rate 2000] [--replicas 3] [--name chaos] [--size 128]
Prints `ready` on stderr when the load has started. SIGINT or SIGTERM ends the load early.
Exit code 0: all checks passed; 1: a guarantee was violated; 2: it could not run.";

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    run().await.unwrap_or_else(|error| {
        eprintln!("stream-workload: {error:#}");
        ExitCode::from(2)
    })
}

async fn run() -> Result<ExitCode> {
    let (options, secs) = parse_arguments()?;
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let workload = Workload::start(options).await?;
    eprintln!("ready");
    tokio::select! {
        () = tokio::time::sleep(Duration::try_from_secs_f64(secs)?) => {}
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    let result = workload.finish().await?;
    println!("{result}");
    Ok(if result["ok"] == true { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn parse_arguments() -> Result<(WorkloadOptions, f64)> {
    let mut options =
        WorkloadOptions { servers: Vec::new(), name: "chaos".to_owned(), replicas: 3, rate: 2_000.0, size: 128 };
    let (mut arguments, mut secs) = (std::env::args().skip(1), 60.0);
    while let Some(flag) = arguments.next() {
        let value = arguments.next().context(USAGE)?;
        match flag.as_str() {
            "--server" => options.servers.extend(value.split(',').map(str::to_owned)),
            "--name" => options.name = value,
            "--secs" => secs = value.parse().context(flag)?,
            "--rate" => options.rate = value.parse().context(flag)?,
            "--replicas" => options.replicas = value.parse().context(flag)?,
            "--size" => options.size = value.parse().context(flag)?,
            _ => bail!(USAGE),
        }
    }
    ensure!(!options.servers.is_empty(), USAGE);
    Ok((options, secs))
}
