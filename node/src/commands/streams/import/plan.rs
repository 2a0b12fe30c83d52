//! What a stream of the source becomes.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};
use sinew_jetstream::format::consumer::ConsumerConfig;
use sinew_jetstream::format::stream::StreamConfig;
use sinew_jetstream::format::time;
use sinew_wire::stream::Start;

use super::connection::Connection;

/// The clients of NATS let the consumer of a watch stay unused for at most this long.
const READER_IDLE: Duration = Duration::from_secs(300);

/// A new stream may have these. But an imported one would copy or transform its messages twice, or has publishers whose
/// fast batches would fail here.
const NOT_IMPORTED: [&str; 4] = ["mirror", "sources", "subject_transform", "allow_batched"];

pub(super) struct Plan {
    pub(super) name: String,
    pub(super) messages: u64,
    pub(super) bytes: u64,
    pub(super) last_seq: u64,
    /// `None` if it is refused.
    pub(super) config: Option<StreamConfig>,
    /// Each with its first unacknowledged message.
    pub(super) consumers: Vec<(ConsumerConfig, Start)>,
    /// By the name of the consumer, the messages that it has not finished.
    pub(super) pending: HashMap<String, u64>,
    /// The settings that Sinew lacks.
    pub(super) refused: Vec<String>,
}

fn settings(info: &mut Value) -> serde_json::Map<String, Value> {
    serde_json::from_value(info["config"].take()).unwrap_or_default()
}

/// Whether a consumer only serves a watch or an ordered read. Its client knows the position, and creates another.
fn is_temporary_reader(config: &Value) -> bool {
    let is_durable = config["durable_name"].as_str().is_some_and(|name| !name.is_empty());
    let idle = Duration::from_nanos(config["inactive_threshold"].as_u64().unwrap_or(0));
    !is_durable && config["ack_policy"] == "none" && idle <= READER_IDLE
}

impl Plan {
    pub(super) async fn read(source: &mut Connection, name: &str) -> Result<Self> {
        let mut info = source.api(&format!("STREAM.INFO.{name}"), json!({})).await?;
        let [messages, bytes, last_seq] =
            ["messages", "bytes", "last_seq"].map(|field| info["state"][field].as_u64().unwrap_or(0));
        let consumers_keep_messages = info["config"]["retention"] != "limits";
        let (mut consumers, mut refused) = (Vec::new(), Vec::new());
        let mut pending = HashMap::new();

        let is_set = |field: &&str| !matches!(info["config"][*field], Value::Null | Value::Bool(false));
        refused.extend(NOT_IMPORTED.into_iter().filter(is_set).map(|field| format!("{field} cannot be imported")));

        // Its schedules would arrive as plain messages, and never fire.
        refused.extend(is_set(&"allow_msg_schedules").then(|| "allow_msg_schedules cannot be imported".to_owned()));

        let config = StreamConfig::parse(settings(&mut info)).map_err(|error| refused.push(error.to_string())).ok();
        for mut info in source.list(&format!("CONSUMER.LIST.{name}"), "consumers").await? {
            let Some(stream) = &config else { break };
            if !consumers_keep_messages && is_temporary_reader(&info["config"]) {
                continue;
            }

            let consumer_name = info["name"].as_str().unwrap_or_default().to_owned();
            let unfinished = ["num_pending", "num_ack_pending"].into_iter().filter_map(|field| info[field].as_u64());
            pending.insert(consumer_name.clone(), unfinished.sum::<u64>().min(messages));

            let named = ConsumerConfig::parse(settings(&mut info)).map(|mut consumer| {
                consumer.name.clone_from(&consumer_name);
                consumer
            });
            let (floor, created) =
                (info["ack_floor"]["stream_seq"].as_u64(), info["created"].as_str().and_then(time::parse));
            match named.and_then(|consumer| consumer.complete(stream)) {
                Ok(consumer) => {
                    let start = consumer.resumed(floor.unwrap_or(0), created.unwrap_or(0));
                    // Choosing the last message of each subject anew would skip those that have come in between.
                    consumers.push((consumer, if start == Start::Last { Start::First } else { start }));
                }
                Err(error) => refused.push(format!("consumer {consumer_name}: {error}")),
            }
        }
        Ok(Self { name: name.to_owned(), messages, bytes, last_seq, config, consumers, pending, refused })
    }
}
