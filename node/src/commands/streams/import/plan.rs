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
use super::origins::Origin;

/// The clients of NATS let the consumer of a watch stay unused for at most this long.
const READER_IDLE: Duration = Duration::from_secs(300);

const DEFAULT_WINDOW_NANOS: u64 = 120_000_000_000;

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
    /// The finished work that may come again.
    pub(super) warnings: Vec<String>,
    pub(super) origins: Vec<Origin>,
    pub(super) allows_schedules: bool,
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

/// The number after which a consumer goes on, and at most how many later messages it has finished.
fn floor_of(info: &Value, is_by_interest: bool) -> (u64, u64) {
    let number = |mark: &str, field: &str| info[mark][field].as_u64().unwrap_or(0);
    let open = info["num_ack_pending"].as_u64().unwrap_or(0);

    // The server's floor stays at a message that was given up. Retention by interest would remove it once it is passed.
    if open == 0 && number("delivered", "consumer_seq") > 0 && !is_by_interest {
        return (number("delivered", "stream_seq"), 0);
    }

    let above = |field: &str| number("delivered", field).saturating_sub(number("ack_floor", field));
    (number("ack_floor", "stream_seq"), above("stream_seq").min(above("consumer_seq")).saturating_sub(open))
}

/// Puts each stream after its origins, and refuses those that copy each other.
pub(super) fn origins_first(mut plans: Vec<Plan>) -> Vec<Plan> {
    let mut sorted = Vec::new();
    while let Some(at) = plans.iter().position(|plan| !plan.copies_any_of(&plans)) {
        sorted.push(plans.remove(at));
    }

    for mut plan in plans {
        plan.refused.push("its sources lead to a cycle".to_owned());
        sorted.push(plan);
    }
    sorted
}

impl Plan {
    fn copies_any_of(&self, others: &[Self]) -> bool {
        self.origins.iter().any(|origin| others.iter().any(|other| other.name == origin.name))
    }

    pub(super) async fn read(source: &mut Connection, name: &str) -> Result<Self> {
        // These come first, so that they count no message that the stream's description lacks.
        let listed = source.list(&format!("CONSUMER.LIST.{name}"), "consumers").await?;
        let mut info = source.api(&format!("STREAM.INFO.{name}"), json!({})).await?;
        let [messages, bytes, last_seq] =
            ["messages", "bytes", "last_seq"].map(|field| info["state"][field].as_u64().unwrap_or(0));
        let consumers_keep_messages = info["config"]["retention"] != "limits";
        let (mut consumers, mut refused) = (Vec::new(), Vec::new());
        let mut pending = HashMap::new();

        let mut warnings = Vec::new();
        let is_by_interest = info["config"]["retention"] == "interest";
        let allows_schedules = info["config"]["allow_msg_schedules"] == true;

        // A new stream may have it. But this one has publishers whose fast batches would fail here.
        refused
            .extend((info["config"]["allow_batched"] == true).then(|| "allow_batched cannot be imported".to_owned()));

        let origins = Origin::read_all(source, &info).await?;
        for origin @ Origin { name, .. } in &origins {
            if origin.is_consumed {
                refused.push(format!("its origin {name} has interest or workqueue retention"));
            } else if origin.is_unsure() {
                warnings.push(format!(
                    "the server does not say how far it has copied {name}, so removed messages may return"
                ));
            }
        }

        // A server may show its default as if it were chosen, and sources drop duplicates only in a chosen window.
        let max_age = info["config"]["max_age"].as_u64().filter(|age| *age > 0).unwrap_or(u64::MAX);
        if info["config"]["duplicate_window"] == max_age.min(DEFAULT_WINDOW_NANOS) {
            info["config"]["duplicate_window"] = 0.into();
        }

        let config = StreamConfig::parse(settings(&mut info)).map_err(|error| refused.push(error.to_string())).ok();
        for mut info in listed {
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
            let created = info["created"].as_str().and_then(time::parse);
            let (floor, repeats) = floor_of(&info, is_by_interest);
            if let count @ 1.. = repeats.min(messages - pending[&consumer_name]) {
                warnings.push(format!(
                    "consumer {consumer_name} gets up to {count} finished messages after number {floor} again, because \
                     the server does not say which ones are still open"
                ));
            }

            match named.and_then(|consumer| consumer.complete(stream)) {
                Ok(consumer) => {
                    let start = consumer.resumed(floor, created.unwrap_or(0));
                    // Choosing the last message of each subject anew would skip those that have come in between.
                    consumers.push((consumer, if start == Start::Last { Start::First } else { start }));
                }
                Err(error) => refused.push(format!("consumer {consumer_name}: {error}")),
            }
        }
        Ok(Self {
            name: name.to_owned(),
            messages,
            bytes,
            last_seq,
            config,
            consumers,
            pending,
            refused,
            warnings,
            origins,
            allows_schedules,
        })
    }
}
