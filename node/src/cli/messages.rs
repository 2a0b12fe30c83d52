//! Flags of `pub` and `sub`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use sinew_core::Interval;
use sinew_node::parse_duration;

use super::streams::Replay;
use super::values::{parse_count, parse_header, parse_pattern, parse_rate, parse_short_header, parse_topic_template};
use crate::template::{Part, split};

// clap replaces an n in braces with a line break, hence the spaces in that placeholder.
const PUB_HELP: &str = "\
Placeholders of --template: {{ n }} (1, 2, ...), {{time}}, {{unix_ms}}, {{uuid}}, {{int:MIN:MAX}}, {{random:LENGTH}}.

Examples:
  sinew pub sensors.kitchen.temp 21.5
  date | sinew pub clock -                           payload from standard input
  sinew pub images.cam1 --file frame.jpg -H type:image/jpeg
  tail -f app.log | sinew pub logs.app --lines       one message per line
  read-ecg | sinew pub sensors.7.ecg --on-demand     only as many lines as subscribers want
  sinew pub orders.new '{\"id\":7}' --level acked --id order-7 --json
  sinew pub config.limit 80 --retain                 subscribers that come later get it too, with --last
  sinew pub config.limit --clear                     delete the retained value
  sinew pub test.load 'job {{ n }}' --template --count 100000 --rate 20000";

#[derive(Debug, Args)]
#[command(after_help = PUB_HELP)]
pub(crate) struct Publish {
    /// Topic: tokens separated by dots
    #[arg(value_parser = parse_topic_template)]
    pub(crate) topic: String,
    /// Payload as text, or - to read standard input; empty when left out, which --retain does not allow
    #[arg(conflicts_with = "file", allow_negative_numbers = true)]
    pub(crate) payload: Option<String>,
    /// Read the payload from a file
    #[arg(long)]
    pub(crate) file: Option<PathBuf>,
    /// Publish each line of standard input, or of --file, as soon as it is read
    // Scripts that set SINEW_LINES for `call` must not change `pub`.
    #[arg(long, env = "SINEW_PUB_LINES", conflicts_with_all = ["count", "clear"])]
    pub(crate) lines: bool,
    /// Like --lines, but publish only the newest line, as often as subscribers want it, and none while nobody listens
    #[arg(long, conflicts_with_all = ["count", "clear", "rate", "require_subscribers"])]
    pub(crate) on_demand: bool,
    /// How many times to publish it
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = parse_count)]
    pub(crate) count: u64,
    /// Messages per second [default: as fast as the node accepts them]
    #[arg(long, value_name = "N", value_parser = parse_rate)]
    pub(crate) rate: Option<f64>,
    /// Header of every message; may be repeated
    #[arg(long, value_name = "K=V", value_parser = parse_header)]
    pub(crate) header: Vec<(String, String)>,
    /// Header as K:V or K=V, split at the first : or =; may be repeated
    #[arg(short = 'H', value_name = "K:V", value_parser = parse_short_header)]
    pub(super) short_header: Vec<(String, String)>,
    /// Expand placeholders in the topic, payload and header values: see below
    #[arg(long)]
    pub(crate) template: bool,
    /// Delivery guarantee: fire = the node has it, acked = every subscriber confirmed, durable = a stream has it on disk
    #[arg(long, default_value = "fire")]
    pub(crate) level: Level,
    /// Drop a message that is not delivered within this time
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) ttl: Option<Duration>,
    /// On a full link between nodes, messages above 128 go first and those below 128 last [default: 128]
    #[arg(long, value_name = "0-255", env = "SINEW_PUB_PRIORITY", hide_env = true)]
    pub(crate) priority: Option<u8>,
    /// Id for de-duplication: a second message with the same id is discarded. With several messages, -1, -2 ... are
    /// appended
    #[arg(long)]
    pub(crate) id: Option<String>,
    /// Store it only if the last message on its topic has this number; 0 for none. Needs --level durable
    #[arg(long, value_name = "SEQ", conflicts_with_all = ["count", "lines", "on_demand"])]
    pub(crate) if_last: Option<u64>,
    /// Store it only if the last number of its stream is this. Needs --level durable
    #[arg(long, value_name = "SEQ", conflicts_with_all = ["count", "lines", "on_demand"])]
    pub(crate) if_stream_last: Option<u64>,
    /// Keep it as the topic's last value, for subscribers that ask for it
    #[arg(long)]
    pub(crate) retain: bool,
    /// Delete the topic's last value: publish an empty message in its place
    #[arg(long, conflicts_with_all = ["payload", "file"])]
    pub(crate) clear: bool,
    /// Fail with exit code 4 when nobody listens
    #[arg(long)]
    pub(crate) require_subscribers: bool,
}

const SUB_HELP: &str = "\
A pattern is a topic in which * stands for one token, and > at the end for one or more.

Placeholders of --format: {{topic}}, {{payload}}, {{header:KEY}}, {{size}}, {{seq}}, {{publisher}}, {{time}} (received or stored).

Examples:
  sinew sub 'sensors.*.temp'
  sinew sub 'sensors.>' 'alarms.>' --json
  sinew sub 'sensors.>' --every 1s                   the newest message of each topic, once a second
  sinew sub '$demand.sensors.7'                      how often subscribers want sensors.7
  sinew sub orders.new --queue workers               each message goes to one of the workers
  sinew sub 'config.>' --last --for 1s               the retained values
  sinew sub 'sensors.>' --format topic | grep kitchen
  sinew sub 'orders.>' --from 10m                    stored messages of the last 10 minutes, then new ones
  sinew sub images.cam1 --count 1 --raw > frame.jpg";

#[derive(Debug, Args)]
#[command(after_help = SUB_HELP)]
pub(crate) struct Subscribe {
    /// Topics or patterns; quote them, because * and > are special to the shell
    #[arg(required = true, value_name = "PATTERN", value_parser = parse_pattern)]
    pub(crate) patterns: Vec<String>,
    /// Queue group: each message goes to one member
    #[arg(long, value_name = "GROUP")]
    pub(crate) queue: Option<String>,
    /// At most one message per topic in this time, the newest: 10ms to 5m, 0 for all, or pause
    #[arg(long, value_name = "TIME")]
    pub(crate) every: Option<Interval>,
    /// Stop after N messages; exit code 3 if they do not arrive within --timeout or --for
    #[arg(long, value_name = "N", value_parser = parse_count)]
    pub(crate) count: Option<u64>,
    /// What the node does when this program reads too slowly
    #[arg(long, default_value = "drop-oldest")]
    pub(crate) policy: Policy,
    /// Most messages that the node queues for each pattern [default: the node's limit]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) buffer: Option<u32>,
    /// Begin with the retained values that match
    #[arg(long)]
    pub(crate) last: bool,
    /// Wait until all nodes know the subscription, then print `ready` on stderr
    #[arg(long)]
    pub(crate) settle: bool,
    /// Stop after this time
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
    pub(crate) duration: Option<Duration>,
    /// Line to print per message: `payload`, `topic` (topic and payload) or a template [default: topic on a terminal, else payload]
    #[arg(long, value_parser = parse_format)]
    pub(crate) format: Option<Format>,
    /// Print the exact bytes of the payloads, without separators; overrides --json and --format
    #[arg(long)]
    pub(crate) raw: bool,
    /// Print time, topic and payload as CSV for a spreadsheet; overrides --json
    #[arg(long, conflicts_with_all = ["raw", "format"])]
    pub(crate) csv: bool,
    /// Print topics as MQTT clients write them
    #[arg(long)]
    pub(crate) mqtt_topics: bool,
    #[command(flatten)]
    pub(crate) replay: Replay,
}

/// What success of a publish means.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Level {
    Fire,
    Acked,
    Durable,
}

/// The line that `sub` prints for a message.
#[derive(Debug, Clone)]
pub(crate) struct Format(pub(crate) Vec<Part<Field>>);

/// A placeholder of `sub --format`.
#[derive(Debug, Clone)]
pub(crate) enum Field {
    Topic,
    Payload,
    Header(String),
    Size,
    Seq,
    Publisher,
    Time,
}

impl Format {
    /// The payload, after the topic if `with_topic`.
    pub(crate) fn plain(with_topic: bool) -> Self {
        let mut parts =
            if with_topic { vec![Part::Field(Field::Topic), Part::Text(" ".to_owned())] } else { Vec::new() };
        parts.push(Part::Field(Field::Payload));
        Self(parts)
    }
}

fn parse_format(text: &str) -> Result<Format, String> {
    let field = |name: &str| {
        Some(match name {
            "topic" => Field::Topic,
            "payload" => Field::Payload,
            "size" => Field::Size,
            "seq" => Field::Seq,
            "publisher" => Field::Publisher,
            "time" => Field::Time,
            _ => Field::Header(name.strip_prefix("header:")?.trim().to_owned()),
        })
    };
    match text {
        "payload" | "topic" => Ok(Format::plain(text == "topic")),
        "json" | "csv" => Err(format!("use the flag --{text}")),
        _ if !text.contains("{{") => {
            Err("use payload, topic, or a template such as '{{topic}}: {{payload}}'".to_owned())
        }
        _ => split(&unescape(text), field, "topic, payload, header:KEY, size, seq, publisher or time").map(Format),
    }
}

/// Expands `\t`, `\n` and `\\`. Any other backslash stays.
fn unescape(text: &str) -> String {
    text.split(r"\\").map(|part| part.replace(r"\t", "\t").replace(r"\n", "\n")).collect::<Vec<_>>().join(r"\")
}

/// What a full queue does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Policy {
    DropOldest,
    DropNewest,
    Latest,
    Block,
}

impl From<Policy> for sinew_client::Policy {
    fn from(policy: Policy) -> Self {
        match policy {
            Policy::DropOldest => Self::DropOldest,
            Policy::DropNewest => Self::DropNewest,
            Policy::Latest => Self::Latest,
            Policy::Block => Self::Block,
        }
    }
}
