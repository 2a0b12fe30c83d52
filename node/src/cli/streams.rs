//! Flags of `stream`, `kv` and `queue`, and those of `sub` for stored messages.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand, ValueEnum};
use sinew_client::streams::{JobState, OrderBy, Replies, Start};
use sinew_node::{parse_duration, parse_size};
use sinew_protocols::parse_start;

use super::schedule::Schedule;
use super::values::{parse_count, parse_pattern, parse_topic};

const STREAM_HELP: &str = "\
Examples:
  sinew stream create orders --topics 'orders.>' --keep 30d --replicas 3
  sinew pub orders.new '{\"id\":7}' --level durable    returns when the message is on disk
  sinew sub 'orders.>' --from first                  replay, then follow
  sinew sub 'orders.>' --consumer billing            continue where billing stopped
  sinew stream get orders --match 'orders.new'       the last message on a topic
  sinew stream purge orders --keep-newest 1000";

#[derive(Debug, Subcommand)]
#[command(after_help = STREAM_HELP)]
pub(crate) enum StreamCommand {
    /// Store all messages on some topics from now on
    Create {
        /// Name, without spaces, dots, wildcards or slashes
        name: String,
        /// Topics or patterns to store, comma separated [default: NAME.>]
        #[arg(long, alias = "topic", value_name = "PATTERN", value_delimiter = ',', value_parser = parse_listed)]
        topics: Vec<String>,
        #[command(flatten)]
        settings: StreamSettings,
    },
    /// List streams, buckets and queues
    #[command(alias = "list")]
    Ls {
        /// Accept data that may be out of date; works without a majority of the replicas
        #[arg(long, env = "SINEW_STREAM_LS_STALE", hide_env = true)]
        stale: bool,
    },
    /// Show the settings, size and consumers of a stream, bucket or queue
    Info {
        /// Its name
        name: String,
        /// Accept data that may be out of date; works without a majority of the replicas
        #[arg(long, env = "SINEW_STREAM_INFO_STALE", hide_env = true)]
        stale: bool,
    },
    /// Change the settings of a stream, bucket or queue; lower limits remove messages at once
    Set {
        /// Its name
        name: String,
        /// Replace its topics
        #[arg(long, alias = "topic", value_name = "PATTERN", value_delimiter = ',', value_parser = parse_listed)]
        topics: Vec<String>,
        #[command(flatten)]
        settings: StreamSettings,
    },
    /// Remove a stream, bucket or queue with all its messages and dead letters
    #[command(alias = "remove")]
    Rm {
        /// Its name
        name: String,
        /// Remove only this consumer
        // SINEW_CONSUMER is meant for `sub`.
        #[arg(long, env = "SINEW_RM_CONSUMER", hide_env = true, value_name = "NAME")]
        consumer: Option<String>,
    },
    /// Print the stored messages as JSON lines
    Export {
        /// Name of the stream, bucket or queue
        name: String,
        /// Where to start, as for `sub --from`
        #[arg(long, value_name = "START", default_value = "first", value_parser = parse_from)]
        from: Start,
        /// Accept data that may be out of date; works without a majority of the replicas
        #[arg(long, env = "SINEW_STREAM_EXPORT_STALE", hide_env = true)]
        stale: bool,
    },
    /// Print one message, by its number or else the last; exit code 4 if there is none
    Get(StreamGet),
    /// Count the messages of each topic
    Topics(Matching),
    /// Remove messages: all, unless flags spare some. Consumers and settings stay
    Purge(StreamPurge),
    /// Copy streams, buckets, objects and consumers from a running JetStream server, a backup or another store
    Import(StreamImport),
}

#[derive(Debug, Args)]
pub(crate) struct StreamImport {
    /// A store's or backup's directory; or a server, nats://HOST:PORT or tls://HOST:PORT, with USER:PASSWORD@ or TOKEN@ for a login
    pub(crate) source: String,
    /// Its streams, such as ORDERS or KV_config [default: all]
    #[arg(value_name = "NAME")]
    pub(crate) names: Vec<String>,
    /// Only list the streams, their sizes, and the settings that Sinew refuses
    #[arg(long, conflicts_with = "finish")]
    pub(crate) dry_run: bool,
    /// Once a server's applications are stopped: copy the rest, compare all messages, add the consumers and open the streams
    #[arg(long)]
    pub(crate) finish: bool,
    /// Log in to the server with the nkey seed in this file, and with its JWT if it is a .creds file
    #[arg(long, visible_alias = "creds", value_name = "FILE")]
    pub(crate) nkey: Option<PathBuf>,
    /// The authority of the server's certificate [default: those of the system]
    #[arg(long, value_name = "FILE")]
    pub(crate) tlsca: Option<PathBuf>,
    /// A client certificate for the server
    #[arg(long, value_name = "FILE", requires = "tlskey")]
    pub(crate) tlscert: Option<PathBuf>,
    /// The key of that certificate
    #[arg(long, value_name = "FILE", requires = "tlscert")]
    pub(crate) tlskey: Option<PathBuf>,
    /// Start TLS at once, for a server with handshake_first
    #[arg(long)]
    pub(crate) tlsfirst: bool,
}

/// Some topics of a stream.
#[derive(Debug, Args)]
pub(crate) struct Matching {
    /// Name of the stream, bucket or queue
    pub(crate) name: String,
    /// Only the messages on these topics or patterns, comma separated
    #[arg(long = "match", value_name = "PATTERN", value_delimiter = ',', value_parser = parse_listed)]
    pub(crate) patterns: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct StreamGet {
    #[command(flatten)]
    pub(crate) matching: Matching,
    /// Sequence number of the message
    #[arg(value_name = "NUMBER")]
    pub(crate) seq: Option<u64>,
    /// Print the exact bytes, without a newline
    #[arg(long)]
    pub(crate) raw: bool,
    /// Accept the data of a copy that lags, instead of exit code 3
    #[arg(long, env = "SINEW_STREAM_GET_STALE", hide_env = true)]
    pub(crate) stale: bool,
}

#[derive(Debug, Args)]
pub(crate) struct StreamPurge {
    #[command(flatten)]
    pub(crate) matching: Matching,
    /// Spare the messages before this sequence number
    #[arg(long, value_name = "NUMBER")]
    pub(crate) from_seq: Option<u64>,
    /// Spare the messages after this sequence number
    #[arg(long, value_name = "NUMBER")]
    pub(crate) to_seq: Option<u64>,
    /// Spare the newest N of the messages that would be removed
    #[arg(long, value_name = "N", value_parser = parse_count)]
    pub(crate) keep_newest: Option<u64>,
}

/// A retention limit, or `None` for the word `unlimited`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Keep<T>(pub(crate) Option<T>);

#[derive(Debug, Args)]
pub(crate) struct StreamSettings {
    /// In a leaf realm: copy its messages into the hub's streams for their topics
    #[arg(long, group = "copy")]
    pub(crate) to_hub: bool,
    /// In a leaf realm: fill it from the hub's stream or bucket of the same name
    #[arg(long, group = "copy")]
    pub(crate) from_hub: bool,
    /// End --to-hub or --from-hub
    #[arg(long, group = "copy")]
    pub(crate) no_copy: bool,
    /// Remove messages older than this, such as 30d [default: unlimited]
    #[arg(long, value_name = "TIME", value_parser = |text: &str| parse_keep(text, parse_duration))]
    pub(crate) keep: Option<Keep<Duration>>,
    /// Most bytes to keep, such as 10GiB [default: unlimited]
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| parse_keep(text, parse_size))]
    pub(crate) keep_bytes: Option<Keep<u64>>,
    /// Most messages to keep [default: unlimited]
    #[arg(long, value_name = "N", value_parser = |text: &str| parse_keep(text, parse_count))]
    pub(crate) keep_count: Option<Keep<u64>>,
    /// Most messages to keep per topic or key [default: unlimited; in a bucket 1]
    #[arg(long, visible_alias = "history", value_name = "N", value_parser = |text: &str| parse_keep(text, parse_count))]
    pub(crate) keep_last: Option<Keep<u64>>,
    /// What happens at --keep-bytes or --keep-count [default: drop-oldest; in buckets and queues refuse]
    #[arg(long)]
    pub(crate) full: Option<Full>,
    /// How long message ids are remembered [default: 2m]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) dedup: Option<Duration>,
    /// Acknowledge MQTT, HTTP and acked publishes without waiting until they are stored; JetStream's no_ack
    #[arg(long, group = "acks")]
    pub(crate) no_ack: bool,
    /// End --no-ack
    #[arg(long, group = "acks")]
    pub(crate) ack: bool,
    /// Which NATS requests get JetStream's acknowledgement: always, if-unanswered or never [default: always]
    #[arg(long, value_name = "WHEN")]
    pub(crate) replies: Option<Replies>,
    /// Keep all streams of the realm on at least 1, 3 or 5 nodes; without it, a new store takes 3 if it can
    #[arg(long, value_name = "N", value_parser = parse_replicas)]
    pub(crate) replicas: Option<u8>,
    /// Start a new store although these nodes, or `all`, do not answer; what they have stored counts as lost
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    pub(crate) without: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Full {
    DropOldest,
    Refuse,
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Name, without spaces, dots, wildcards or slashes
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) settings: StreamSettings,
}

const KV_HELP: &str = "\
Examples:
  sinew kv put config/lamp.7 on
  sinew kv get config/lamp.7
  sinew kv put config/lamp.7 off --if-revision 12    exit code 1 if somebody was faster
  sinew kv put locks/backup me --if-revision 0 --ttl 1m
  sinew kv watch 'config/lamp.*'
  sinew stream rm config                             remove the whole bucket";

#[derive(Debug, Subcommand)]
#[command(after_help = KV_HELP)]
pub(crate) enum KvCommand {
    /// Set a key; creates the bucket if necessary
    #[command(alias = "set")]
    Put {
        #[command(flatten)]
        change: KeyChange,
        /// Value as text, or - to read standard input
        #[arg(required_unless_present = "file", conflicts_with = "file", allow_negative_numbers = true)]
        value: Option<String>,
        /// Read the value from a file
        #[arg(long)]
        file: Option<PathBuf>,
        /// Delete the key after this time, unless it is written again
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        ttl: Option<Duration>,
    },
    /// Print the value of a key; exit code 4 if it has none
    Get {
        /// Bucket and key
        #[arg(value_name = "BUCKET/KEY", value_parser = parse_key)]
        key: KeyPath,
        /// Accept a possibly outdated value; works without a majority of the replicas
        #[arg(long)]
        stale: bool,
        /// Print the exact bytes, without a newline
        #[arg(long)]
        raw: bool,
    },
    /// Delete a key
    #[command(aliases = ["del", "rm"])]
    Delete(KeyChange),
    /// Delete a key and remove its history
    Purge(KeyChange),
    /// List the buckets, or the keys of one
    #[command(alias = "list")]
    Ls {
        /// Bucket, and a pattern for its keys
        #[arg(value_name = "BUCKET[/PATTERN]", value_parser = parse_keys)]
        keys: Option<KeyPath>,
        /// Accept data that may be out of date; works without a majority of the replicas
        #[arg(long, env = "SINEW_KV_LS_STALE", hide_env = true)]
        stale: bool,
    },
    /// Print the current values, then every change; creates the bucket if necessary
    Watch {
        /// Bucket, and a pattern for its keys
        #[arg(value_name = "BUCKET[/PATTERN]", value_parser = parse_keys)]
        keys: KeyPath,
        /// Stop after N values
        #[arg(long, value_name = "N", value_parser = parse_count)]
        count: Option<u64>,
    },
    /// List the stored revisions of a key
    History {
        /// Bucket and key
        #[arg(value_name = "BUCKET/KEY", value_parser = parse_key)]
        key: KeyPath,
        /// Accept data that may be out of date; works without a majority of the replicas
        #[arg(long, env = "SINEW_KV_HISTORY_STALE", hide_env = true)]
        stale: bool,
    },
    /// Create a bucket with other settings than the defaults
    Create(Create),
}

#[derive(Debug, Args)]
pub(crate) struct KeyChange {
    /// Bucket and key
    #[arg(value_name = "BUCKET/KEY", value_parser = parse_key)]
    pub(crate) key: KeyPath,
    /// Only if the key has this revision; with 0, only if it has no value
    #[arg(long, value_name = "N")]
    pub(crate) if_revision: Option<u64>,
}

/// A bucket, and a key or a pattern of keys.
#[derive(Debug, Clone)]
pub(crate) struct KeyPath {
    pub(crate) bucket: String,
    pub(crate) key: String,
}

const QUEUE_HELP: &str = "\
Examples:
  sinew queue push jobs a.png --delay 5m
  ls *.png | sinew queue push jobs --lines
  sinew queue schedule jobs sweep old.png --every 1h
  sinew queue work jobs --exec 'gzip \"$(cat)\"' --parallel 4
  sinew queue jobs jobs                              which wait, run or retry
  sinew queue dead jobs                              which failed too often, and why
  sinew queue requeue jobs                           try them again
  sinew stream rm jobs                               remove the queue";

#[derive(Debug, Subcommand)]
#[command(after_help = QUEUE_HELP)]
pub(crate) enum QueueCommand {
    /// Add a job; creates the queue if necessary
    Push(Push),
    /// Run a command for each job; creates the queue if necessary
    Work(Work),
    /// Let the store add a job again and again; creates the queue if necessary
    Schedule(Schedule),
    /// List the schedules, with their next ticks
    Schedules {
        /// Name of a queue or stream [default: all]
        queue: Option<String>,
    },
    /// Remove a schedule; exit code 4 if there is none
    Unschedule {
        /// Name of the queue or stream
        queue: String,
        /// Name of the schedule
        #[arg(value_name = "NAME")]
        schedule: String,
    },
    /// List the queues
    #[command(alias = "list")]
    Ls,
    /// Create a queue with other settings than the defaults
    Create(Create),
    /// List the jobs that wait, run or retry, with their attempts and last errors
    Jobs {
        #[command(flatten)]
        of: ConsumerName,
        /// Only those that are waiting, blocked, delayed, running or retrying
        #[arg(long)]
        state: Option<JobState>,
        /// List the oldest N
        #[arg(long, value_name = "N", default_value = "100", value_parser = parse_count)]
        limit: u64,
    },
    /// Remove a job that waits or runs; exit code 4 if there is none
    Cancel {
        /// Name of the queue
        queue: String,
        /// Sequence number of the job
        #[arg(value_name = "NUMBER")]
        seq: u64,
    },
    /// Show or set which jobs run one after the other
    Order {
        #[command(flatten)]
        of: ConsumerName,
        /// What they have in common: key, topic, positions of the topic's tokens such as 2,3, none, or keyed (key, but not for jobs without one)
        by: Option<OrderBy>,
    },
    /// List the dead letters, with their attempts and last errors
    Dead {
        /// Name of the queue or stream that they came from
        queue: String,
        /// List the oldest N
        #[arg(long, value_name = "N", default_value = "100", value_parser = parse_count)]
        limit: u64,
    },
    /// Return dead letters to their queue or consumer
    Requeue {
        #[command(flatten)]
        letters: Letters,
        /// Store them again on their topics, for all consumers
        #[arg(long)]
        republish: bool,
    },
    /// Remove dead letters
    DropDead(Letters),
}

#[derive(Debug, Args)]
pub(crate) struct ConsumerName {
    /// Name of the queue, or of a stream with --consumer
    pub(crate) queue: String,
    /// A consumer of that stream
    #[arg(long, value_name = "NAME", default_value = sinew_wire::stream::QUEUE_CONSUMER)]
    pub(crate) consumer: String,
}

#[derive(Debug, Args)]
pub(crate) struct Letters {
    /// Name of the queue or stream that they came from
    pub(crate) queue: String,
    /// Only the letter with this sequence number in the stream dead-letters; exit code 4 if there is none [default: all]
    #[arg(value_name = "NUMBER")]
    pub(crate) seq: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct Push {
    /// Name of the queue
    pub(crate) queue: String,
    /// Job as text, or - to read standard input
    #[arg(required_unless_present_any = ["file", "lines"], conflicts_with_all = ["file", "lines"], allow_negative_numbers = true)]
    pub(crate) payload: Option<String>,
    /// Read the job from a file
    #[arg(long)]
    pub(crate) file: Option<PathBuf>,
    /// Add each non-empty line of standard input, or of --file, as a job
    #[arg(long, env = "SINEW_PUSH_LINES", hide_env = true)]
    pub(crate) lines: bool,
    /// The jobs with one key run one after the other
    #[arg(long, env = "SINEW_PUSH_KEY", hide_env = true, value_parser = parse_topic)]
    pub(crate) key: Option<String>,
    /// Workers get the job only after this time
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) delay: Option<Duration>,
    /// Id for de-duplication. With --lines, -1, -2 ... are appended
    #[arg(long)]
    pub(crate) id: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Work {
    /// Name of the queue
    pub(crate) queue: String,
    /// Shell command that gets the job on standard input. Exit code 0 finishes the job; otherwise it is delivered again
    #[arg(long, value_name = "COMMAND")]
    pub(crate) exec: String,
    /// Jobs to run at once
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub(crate) parallel: u16,
    /// Kill the command after this time, and fail its delivery [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) time_limit: Option<Duration>,
    /// Pauses after a job's first, second and later failures; the last repeats [default: 0s,1s,5s,30s,2m]
    #[arg(long, value_name = "TIMES", value_delimiter = ',', value_parser = parse_duration)]
    pub(crate) backoff: Vec<Duration>,
    /// Stop after running N jobs, whether they succeed or not
    #[arg(long, value_name = "N", value_parser = parse_count)]
    pub(crate) count: Option<u64>,
    #[command(flatten)]
    pub(crate) redelivery: Redelivery,
}

/// Settings of a consumer. They are stored, and apply to all its workers.
#[derive(Debug, Args)]
pub(crate) struct Redelivery {
    /// Deliver a message again if its worker is silent for this long; stored for all workers [default: 30s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) ack_wait: Option<Duration>,
    /// Make a message a dead letter after N failed deliveries; stored for all workers [default: 20]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) max_deliveries: Option<u32>,
    /// One message at a time per key, per topic, or per tokens of the topic such as 2,3; stored for all workers [default: keyed for a queue, else none]
    #[arg(long, value_name = "key|topic|TOKENS")]
    pub(crate) order_by: Option<OrderBy>,
}

/// The flags of `sub` that apply only to live messages.
const LIVE_ONLY: [&str; 5] = ["queue", "policy", "buffer", "last", "every"];

#[derive(Debug, Args)]
#[command(next_help_heading = "Stored messages")]
pub(crate) struct Replay {
    /// Start with stored messages: first, last (of each topic), new, a sequence number, an age (10m) or a UTC time (2026-03-01 08:00)
    #[arg(long, value_name = "START", value_parser = parse_from, conflicts_with_all = LIVE_ONLY)]
    pub(crate) from: Option<Start>,
    /// Stop at the end of the stored messages
    #[arg(long, requires = "from", conflicts_with = "consumer")]
    pub(crate) no_follow: bool,
    /// Stop before this time or age, or after this sequence number; implies --no-follow
    #[arg(long, value_name = "END", value_parser = parse_until, requires = "from", conflicts_with = "consumer")]
    pub(crate) until: Option<Until>,
    /// With --last, --no-follow or --until, accept data that may be out of date or incomplete, instead of exit code 3;
    /// works without a majority of the replicas
    #[arg(long, env = "SINEW_SUB_STALE", hide_env = true, conflicts_with = "consumer")]
    pub(crate) stale: bool,
    /// Continue where this consumer stopped, and share the messages with its other workers. A new one starts at --from,
    /// or else at the first message
    #[arg(long, value_name = "NAME", conflicts_with_all = LIVE_ONLY)]
    pub(crate) consumer: Option<String>,
    #[command(flatten)]
    pub(crate) redelivery: Redelivery,
}

/// Where a replay ends.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Until {
    /// The last message that is printed.
    Seq(u64),
    /// The first time that is left out, so that one day ends where the next begins.
    Time(SystemTime),
}

fn parse_until(text: &str) -> Result<Until, &'static str> {
    match parse_start(text) {
        Ok(Start::Seq(seq)) => Ok(Until::Seq(seq)),
        Ok(Start::TimeMs(ms)) => Ok(Until::Time(SystemTime::UNIX_EPOCH + Duration::from_millis(ms))),
        _ if text.trim() == "now" => Ok(Until::Time(SystemTime::now())),
        _ => Err("write now, a sequence number, an age like 10m, or a time like '2026-03-01 08:00' (UTC)"),
    }
}

fn parse_from(text: &str) -> Result<Start, String> {
    if text.trim() == "last" { Ok(Start::Last) } else { parse_start(text).map_err(|error| format!("{error}, or last")) }
}

/// People write a space after the comma.
fn parse_listed(text: &str) -> Result<String, String> {
    parse_pattern(text.trim())
}

fn parse_keep<T>(text: &str, parse: fn(&str) -> Result<T, String>) -> Result<Keep<T>, String> {
    if text == "unlimited" {
        Ok(Keep(None))
    } else {
        parse(text).map(Some).map(Keep).map_err(|error| format!("{error}, or unlimited"))
    }
}

fn parse_replicas(text: &str) -> Result<u8, &'static str> {
    let count = text.parse().ok().filter(|count| [1, 3, 5].contains(count));
    count.ok_or("use 1, 3 or 5; with 3 and only two nodes, the second becomes a read replica")
}

fn parse_key(text: &str) -> Result<KeyPath, String> {
    let (bucket, key) = text.split_once('/').ok_or("write the bucket and the key with a slash, like config/lamp.7")?;
    Ok(KeyPath { bucket: bucket.to_owned(), key: parse_topic(key).map_err(|error| format!("in the key: {error}"))? })
}

fn parse_keys(text: &str) -> Result<KeyPath, String> {
    let (bucket, pattern) = text.split_once('/').unwrap_or((text, ""));
    Ok(KeyPath { bucket: bucket.to_owned(), key: parse_pattern(if pattern.is_empty() { ">" } else { pattern })? })
}
