//! Flags of `find`.

use std::time::Duration;

use clap::Args;
use sinew_node::parse_duration;

const HELP: &str = "\
Matches by words, not by meaning: if nothing fits, try other words. Services get their description from --about. \
Exit codes: 4 nothing fits, 3 a part of the realm did not answer.

Examples:
  sinew serve parcels.label --exec ./label.sh --about 'Prints the shipping label of a parcel'
  sinew find print a label for my parcel
  sinew find --json --limit 1 label parcel";

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Find {
    /// What the service should do; at most 512 bytes
    #[arg(required = true)]
    pub(crate) words: Vec<String>,
    /// Print at most this many services, up to 20
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=20))]
    pub(crate) limit: u8,
    /// How long other nodes may take to answer, up to 10s
    #[arg(long, env = "SINEW_FIND_WAIT", value_name = "TIME", default_value = "4s", value_parser = parse_wait)]
    pub(crate) wait: Duration,
    /// Accept a result that lacks the services of silent nodes
    #[arg(long, env = "SINEW_FIND_STALE", hide_env = true)]
    pub(crate) stale: bool,
}

fn parse_wait(text: &str) -> Result<Duration, String> {
    let wait = parse_duration(text)?;
    if wait <= Duration::from_secs(10) { Ok(wait) } else { Err("a node waits for 10s at most".to_owned()) }
}
