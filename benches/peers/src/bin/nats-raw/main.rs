//! NATS over TCP or TLS, its protocol driven by hand and as fast as it goes: no
//! client library, thousands of messages a system call. The strongest fair
//! opponent, because nothing but the server is measured.

mod ask;
mod publish;
mod reader;
mod store;
mod stream;
mod subscribe;
mod wire;

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::{Parser, Subcommand};
use sinew_peer_drivers::{CallOptions, SubscribeOptions, Traffic, tls};

#[derive(Debug, Parser)]
#[command(about = "the workload of `sinew bench` on NATS, raw protocol")]
struct Cli {
    /// Use TLS, and trust the certificate in this PEM file.
    #[arg(long)]
    tls: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Publish.
    Pub(Traffic),
    /// Subscribe and measure.
    Sub(SubscribeOptions),
    /// Publish into a stream, and measure the time to each acknowledgement.
    Store {
        #[command(flatten)]
        traffic: Traffic,
        /// Unacknowledged messages.
        #[arg(long, default_value = "4096")]
        in_flight: NonZeroUsize,
    },
    /// Make and answer requests, each with a subscription of its own.
    Ask {
        #[command(flatten)]
        options: CallOptions,
        /// Where the responder's server listens.
        #[arg(long)]
        responder: String,
        /// The start of the reply subjects.
        #[arg(long, default_value = "answers")]
        prefix: String,
    },
}

fn main() -> anyhow::Result<()> {
    let cli = Cli::parse();
    let tls = cli.tls.as_deref().map(tls::client).transpose()?;
    match cli.command {
        Command::Pub(traffic) => publish::run(&traffic, tls.as_ref()),
        Command::Sub(options) => subscribe::run(&options, tls.as_ref()),
        Command::Store { traffic, in_flight } => store::run(&traffic, in_flight.get(), tls.as_ref()),
        Command::Ask { options, responder, prefix } => ask::run(&options, &responder, &prefix, tls.as_ref()),
    }
}
