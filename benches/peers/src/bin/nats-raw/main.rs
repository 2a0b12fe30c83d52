//! NATS over TCP or TLS, its protocol driven by hand and as fast as it goes: no
//! client library, thousands of messages a system call. The strongest fair
//! opponent, because nothing but the server is measured.

mod publish;
mod stream;
mod subscribe;
mod wire;

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use sinew_peer_drivers::{PublishOptions, SubscribeOptions, tls};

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
    Pub(PublishOptions),
    /// Subscribe and measure.
    Sub(SubscribeOptions),
}

fn main() -> anyhow::Result<()> {
    let cli = Cli::parse();
    let tls = cli.tls.as_deref().map(tls::client).transpose()?;
    match cli.command {
        Command::Pub(options) => publish::run(&options, tls.as_ref()),
        Command::Sub(options) => subscribe::run(&options, tls.as_ref()),
    }
}
