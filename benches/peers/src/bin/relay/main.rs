//! A bare relay: it passes the bytes of one publisher to one subscriber, and looks at none of them. No server can be
//! faster with the same transport and libraries, so it shows the limit of the machine.
//!
//! A message is its length, four bytes little endian, and its payload.

mod transport;

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::{Parser, Subcommand};
use sinew_peer_drivers::{Batch, PublishOptions, Receipts, SubscribeOptions, now_ns, print_ready, print_sent};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::{Builder, Runtime};

use crate::transport::{Listener, connect};

/// Bytes of one read.
const READ: usize = 256 << 10;

#[derive(Debug, Parser)]
#[command(about = "the workload of `sinew bench` through a relay that only copies bytes")]
struct Cli {
    /// PEM file with the relay's certificate and key.
    #[arg(long)]
    tls: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Accept a subscriber, then a publisher.
    Serve {
        /// quic://HOST:PORT, tls://HOST:PORT or unix://PATH
        url: String,
    },
    /// Publish.
    Pub(PublishOptions),
    /// Subscribe and measure.
    Sub(SubscribeOptions),
}

fn main() -> Result<()> {
    let Cli { tls, command } = Cli::parse();
    let one_thread = || Builder::new_current_thread().enable_all().build();
    match command {
        Command::Serve { url } => {
            let runtime = Runtime::new()?;
            runtime.block_on(runtime.spawn(serve(url, tls)))?
        }
        Command::Pub(options) => publish(&one_thread()?, &options, tls),
        Command::Sub(options) => one_thread()?.block_on(subscribe(&options, tls)),
    }
}

/// Runs until it is killed, so that its memory and CPU time can be read.
async fn serve(url: String, tls: PathBuf) -> Result<()> {
    let listener = Listener::bind(&url, &tls).await?;
    print_ready();
    let mut subscriber = listener.accept().await?;
    let mut publisher = listener.accept().await?;
    let mut buffer = vec![0; READ];
    loop {
        let count = transport::read_available(&mut publisher, &mut buffer).await?;
        if count == 0 {
            break;
        }
        subscriber.write_all(&buffer[..count]).await?;
        subscriber.flush().await?;
    }
    publisher.shutdown().await?;
    std::future::pending().await
}

fn publish(runtime: &Runtime, options: &PublishOptions, tls: PathBuf) -> Result<()> {
    ensure!(options.publishers == 1, "the relay has one publisher");
    let mut stream = runtime.block_on(connect(&options.server, &tls))?;
    let (head, start) = (u32::try_from(options.size)?.to_le_bytes(), now_ns());
    Batch::new(&head, options.size, &[]).send(0..options.count, options, |bytes| {
        runtime.block_on(async {
            stream.write_all(bytes).await?;
            stream.flush().await?;
            // quinn sends in a task of its own, which runs only while this one waits.
            tokio::task::yield_now().await;
            Ok(())
        })
    })?;
    runtime.block_on(async {
        stream.shutdown().await?;
        // The relay ends its side when it has read everything.
        stream.read(&mut [0]).await
    })?;
    print_sent(options.count, start);
    Ok(())
}

async fn subscribe(options: &SubscribeOptions, tls: PathBuf) -> Result<()> {
    ensure!(options.subscribers == 1, "the relay has one subscriber");
    let mut stream = connect(&options.server, &tls).await?;
    print_ready();
    let (mut receipts, mut buffer, mut kept) = (Receipts::new(options), vec![0; 2 << 20], 0);
    while !receipts.is_complete() {
        let room = kept..buffer.len().min(kept + READ);
        let count = transport::read_available(&mut stream, &mut buffer[room]).await?;
        ensure!(count > 0, "the relay closed the connection");
        let (end, now) = (kept + count, now_ns());
        let mut input = &buffer[..end];
        while let Some((head, rest)) = input.split_first_chunk()
            && let Some((payload, rest)) = rest.split_at_checked(u32::from_le_bytes(*head) as usize)
        {
            receipts.take(0, payload, now);
            input = rest;
        }
        kept = input.len();
        if kept < end {
            buffer.copy_within(end - kept..end, 0);
        }
    }
    receipts.print();
    Ok(())
}
