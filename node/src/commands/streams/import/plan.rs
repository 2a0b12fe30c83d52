//! What a stream of the source becomes.

use anyhow::Result;
use serde_json::{Value, json};
use sinew_jetstream::format::consumer::ConsumerConfig;
use sinew_jetstream::format::stream::StreamConfig;
use sinew_jetstream::format::time;
use sinew_wire::stream::Start;

use super::connection::Connection;

pub(super) struct Plan {
    pub(super) name: String,
    pub(super) messages: u64,
    pub(super) bytes: u64,
    pub(super) last_seq: u64,
    /// `None` if it is refused.
    pub(super) config: Option<StreamConfig>,
    /// The durable ones, each with its first unacknowledged message.
    pub(super) consumers: Vec<(ConsumerConfig, Start)>,
    /// The settings that Sinew lacks.
    pub(super) refused: Vec<String>,
}

fn settings(info: &mut Value) -> serde_json::Map<String, Value> {
    serde_json::from_value(info["config"].take()).unwrap_or_default()
}

impl Plan {
    pub(super) async fn read(source: &mut Connection, name: &str) -> Result<Self> {
        let mut info = source.api(&format!("STREAM.INFO.{name}"), json!({})).await?;
        let [messages, bytes, last_seq] =
            ["messages", "bytes", "last_seq"].map(|field| info["state"][field].as_u64().unwrap_or(0));
        let (mut consumers, mut refused) = (Vec::new(), Vec::new());
        let config = StreamConfig::parse(settings(&mut info)).map_err(|error| refused.push(error.to_string())).ok();
        for mut info in source.list(&format!("CONSUMER.LIST.{name}"), "consumers").await? {
            let (Some(stream), Some(durable)) = (&config, info["config"]["durable_name"].as_str().map(str::to_owned))
            else {
                continue;
            };
            let named = ConsumerConfig::parse(settings(&mut info)).map(|mut consumer| {
                consumer.name.clone_from(&durable);
                consumer
            });
            let (floor, created) =
                (info["ack_floor"]["stream_seq"].as_u64(), info["created"].as_str().and_then(time::parse));
            match named.and_then(|consumer| consumer.complete(stream)) {
                Ok(consumer) => {
                    consumers.push((consumer.clone(), consumer.resumed(floor.unwrap_or(0), created.unwrap_or(0))))
                }
                Err(error) => refused.push(format!("consumer {durable}: {error}")),
            }
        }
        Ok(Self { name: name.to_owned(), messages, bytes, last_seq, config, consumers, refused })
    }
}
