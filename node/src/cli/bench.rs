//! Flags of `bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use sinew_node::{parse_duration, parse_size};

use super::messages::{Level, Policy};
use super::values::{parse_count, parse_pattern, parse_rate, parse_topic};

/// Largest argument of a benchmark call, in bytes: the SDK's default limit.
const MAX_SIZE: u64 = 64 << 20;

#[derive(Debug, Subcommand)]
pub(crate) enum Bench {
    /// Publish at full speed or at a fixed rate
    Pub(BenchPublish),
    /// Receive, count and measure
    Sub(BenchSubscribe),
    /// Call at full speed or at a fixed rate, and measure
    Call(BenchCall),
    /// Serve a procedure for `bench call`
    Serve(BenchServe),
    /// Read all stored messages of a stream, and measure
    Replay {
        /// Name of the stream
        stream: String,
    },
    /// Store messages that each take an entry in the index, and measure
    Fill(BenchFill),
    /// Read stored messages at random, one at a time, and measure
    Read(BenchRead),
}

const BENCH_FILL_HELP: &str = "\
Example:
  sinew kv create big
  sinew bench fill big --with keys --count 1000000
  sinew bench read big --by key";

#[derive(Debug, Args)]
#[command(after_help = BENCH_FILL_HELP)]
pub(crate) struct BenchFill {
    /// A stream on NAME.>, a bucket or a queue
    pub(crate) name: String,
    /// What to store
    #[arg(long, default_value = "topics")]
    pub(crate) with: Filling,
    /// Messages to store. Their topics, keys and ids continue those of an earlier fill
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = parse_count)]
    pub(crate) count: u64,
    /// With topics and ids: different topics
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = parse_count)]
    pub(crate) spread: u64,
    /// Bytes per payload, at least 16
    #[arg(long, value_name = "SIZE", default_value = "100", value_parser = parse_payload_size)]
    pub(crate) size: usize,
    /// Unacknowledged messages, with one connection per 1,024
    #[arg(long, value_name = "N", default_value_t = 4_096, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) in_flight: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Filling {
    /// Messages that change their topic each time
    Topics,
    /// The same, each with a new id
    Ids,
    /// Values of new, random keys
    Keys,
    /// Jobs that are due in a day
    DelayedJobs,
    /// Jobs that change their key each time
    KeyedJobs,
}

#[derive(Debug, Args)]
#[command(after_help = BENCH_FILL_HELP)]
pub(crate) struct BenchRead {
    /// A stream, or a bucket that only `bench fill` has written to
    pub(crate) name: String,
    /// How to read
    #[arg(long, default_value = "number")]
    pub(crate) by: Reading,
    /// Reads to make. They are the same ones as long as the stream does not change
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = parse_count)]
    pub(crate) count: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Reading {
    /// Get one message by its number
    Number,
    /// Open a reader at a number, and take its first message
    Reader,
    /// Get the value of a key
    Key,
}

const BENCH_PUB_HELP: &str = "\
The first 8 bytes of a payload are the time it was sent (CLOCK_MONOTONIC, ns, little endian), the next 8 its number. \
With --rate it is the time it was due, so that a node that stalls shows in the latencies.

Example, in two terminals:
  sinew bench sub bench.t --count 1000000
  sinew bench pub bench.t --count 1000000 --size 128

With a topic per device:
  sinew bench sub 'bench.t.*'
  sinew bench pub bench.t --topics 100000 --random";

/// Each topic takes about 100 bytes in the publishing process.
const MAX_TOPICS: u64 = 10_000_000;

fn parse_topics(text: &str) -> Result<u64, String> {
    let topics = parse_count(text)?;
    if topics > MAX_TOPICS { Err(format!("at most {MAX_TOPICS} topics")) } else { Ok(topics) }
}

#[derive(Debug, Args)]
#[command(after_help = BENCH_PUB_HELP)]
pub(crate) struct BenchPublish {
    /// Topic
    #[arg(value_parser = parse_topic)]
    pub(crate) topic: String,
    /// Messages to send, over all publishers
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = parse_count)]
    pub(crate) count: u64,
    /// Bytes per payload, at least 16
    #[arg(long, value_name = "SIZE", default_value = "128", value_parser = parse_payload_size)]
    pub(crate) size: usize,
    /// Messages per second over all publishers; as fast as possible when left out
    #[arg(long, value_name = "N", value_parser = parse_rate)]
    pub(crate) rate: Option<f64>,
    /// Publishers, each with a connection of its own
    #[arg(long, value_name = "P", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) publishers: u32,
    /// Publish one by one on this many numbered topics below TOPIC, in turn; the publishers divide them
    #[arg(long, value_name = "N", value_parser = parse_topics)]
    pub(crate) topics: Option<u64>,
    /// Fill each payload with new random bytes, which don't compress
    #[arg(long)]
    pub(crate) random: bool,
    /// Delivery guarantee
    #[arg(long, default_value = "fire")]
    pub(crate) level: Level,
    /// With --level durable: unacknowledged messages, over all publishers
    #[arg(long, value_name = "N", default_value_t = 4_096, value_parser = parse_count)]
    pub(crate) in_flight: u64,
    /// Run a node with this configuration file inside the process, and use it in place of --server
    #[arg(long, value_name = "FILE")]
    pub(crate) embed: Option<PathBuf>,
}

const BENCH_SUB_HELP: &str = "\
Prints `ready` on stderr once subscribed, then waits for all messages, or for 2 s of silence after the first.

Example:
  sinew bench sub bench.t --count 1000000 --subscribers 1000 --connections 10";

#[derive(Debug, Args)]
#[command(after_help = BENCH_SUB_HELP)]
pub(crate) struct BenchSubscribe {
    /// Pattern to subscribe to
    #[arg(value_parser = parse_pattern)]
    pub(crate) pattern: String,
    /// Messages each subscriber waits for
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = parse_count)]
    pub(crate) count: u64,
    /// Subscribers
    #[arg(long, value_name = "S", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) subscribers: u32,
    /// Connections the subscribers share; one each when left out
    #[arg(long, value_name = "C", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) connections: Option<u32>,
    /// What the node does when a subscriber reads too slowly
    #[arg(long, default_value = "block")]
    pub(crate) policy: Policy,
    /// Run a node with this configuration file inside the process, and use it in place of --server
    #[arg(long, value_name = "FILE")]
    pub(crate) embed: Option<PathBuf>,
}

const BENCH_CALL_HELP: &str = "\
With --rate, latency counts from the moment a call was due, so a stalled provider shows in it. Errors are counted by kind and \
left out of the latencies. Exit code 1 if any call failed.

Example, in two terminals:
  sinew bench serve bench.echo
  sinew bench call bench.echo --count 1000000 --parallel 64";

#[derive(Debug, Args)]
#[command(after_help = BENCH_CALL_HELP)]
pub(crate) struct BenchCall {
    /// Name of the procedure
    #[arg(value_parser = parse_topic)]
    pub(crate) name: String,
    /// Calls to make
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = parse_count)]
    pub(crate) count: u64,
    /// Calls open at once, over all connections
    #[arg(long, value_name = "P", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) parallel: u32,
    /// Bytes per argument
    #[arg(long, value_name = "SIZE", default_value = "128", value_parser = parse_call_size)]
    pub(crate) size: usize,
    /// Calls per second; as fast as they are answered when left out
    #[arg(long, value_name = "N", value_parser = parse_rate)]
    pub(crate) rate: Option<f64>,
    /// Connections that share the calls [default: one per 256 parallel calls, a node's limit per connection]
    #[arg(long, value_name = "C", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: Option<u32>,
    /// How long a call may take [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) deadline: Option<Duration>,
    /// Calls may be executed twice
    #[arg(long)]
    pub(crate) idempotent: bool,
}

const BENCH_SERVE_HELP: &str = "\
Prints `ready` on stderr once it can be called. SIGINT or SIGTERM stops it and prints the number of calls served.

Example:
  sinew bench serve bench.echo --work 5ms --concurrency 8       as many as 1,600 calls/s";

#[derive(Debug, Args)]
#[command(after_help = BENCH_SERVE_HELP)]
pub(crate) struct BenchServe {
    /// Name of the procedure
    #[arg(value_parser = parse_topic)]
    pub(crate) name: String,
    /// Providers, each with a connection of its own
    #[arg(long, value_name = "P", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) providers: u32,
    /// Calls that a provider takes at once
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1_024))]
    pub(crate) concurrency: u32,
    /// How long an answer takes
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) work: Option<Duration>,
    /// Bytes per result [default: echo the argument]
    #[arg(long, value_name = "SIZE", value_parser = parse_call_size)]
    pub(crate) size: Option<usize>,
    /// Declare calls safe to repeat
    #[arg(long)]
    pub(crate) idempotent: bool,
}

fn parse_call_size(text: &str) -> Result<usize, String> {
    let size = parse_size(text)?;
    let fits = usize::try_from(size).ok().filter(|_| size <= MAX_SIZE);
    fits.ok_or_else(|| format!("{size} is more than {MAX_SIZE} bytes"))
}

fn parse_payload_size(text: &str) -> Result<usize, String> {
    let size = parse_size(text)?;
    let fits = usize::try_from(size).ok().filter(|_| (16..=MAX_SIZE).contains(&size));
    fits.ok_or_else(|| format!("{size} is not between 16 and {MAX_SIZE} bytes"))
}
