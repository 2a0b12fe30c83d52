//! The page `/jsz` of nats-server, put together from the answers of the API.

use serde_json::{Value, json};

use super::call::{Answer, Call};
use super::{consumers, streams, vitals};
use crate::format::error::ApiError;
use crate::format::subject::Endpoint;
use crate::port::Port;
use crate::shared::Shared;

/// What `/jsz` lists. Each includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Depth {
    /// Only the sums.
    Totals,
    /// The one account.
    Accounts,
    /// Its streams.
    Streams,
    /// Their consumers.
    Consumers,
}

/// A request for `/jsz`.
#[derive(Debug)]
pub struct Jsz {
    /// The name under which the realm appears.
    pub account: String,
    /// What to list.
    pub depth: Depth,
    /// Whether streams and consumers come with their settings.
    pub with_config: bool,
}

impl Jsz {
    pub(crate) async fn page(&self, shared: &Shared, port: &Port) -> Answer {
        let streams = list(shared, port, None).await?;
        let sum = |field: &str, storage: Option<&str>| -> u64 {
            let chosen = streams.iter().filter(|row| storage.is_none_or(|storage| row["config"]["storage"] == storage));
            chosen.filter_map(|row| row["state"][field].as_u64()).sum()
        };

        let mut account = json!({
            "memory": sum("bytes", Some("memory")),
            "storage": sum("bytes", Some("file")),
            "accounts": 1,
            "api": { "level": sinew_nats::API_LEVEL, "total": shared.requests.get(), "errors": shared.errors.get() },
        });
        let mut page = account.clone();
        page["streams"] = streams.len().into();
        for (total, field) in [("consumers", "consumer_count"), ("messages", "messages"), ("bytes", "bytes")] {
            page[total] = sum(field, None).into();
        }
        // Without `cluster_size`, KEDA does not search for the leader. Every node gives it the same numbers.
        if let Some(stream) = streams.first().filter(|stream| stream["cluster"]["replicas"].is_array()) {
            page["meta_cluster"] = stream["cluster"].clone();
        }

        if self.depth >= Depth::Streams {
            account["stream_detail"] = self.details(shared, port, streams).await?;
        }
        if self.depth >= Depth::Accounts {
            account["name"] = self.account.as_str().into();
            account["id"] = self.account.as_str().into();
            page["account_details"] = vec![account].into();
        }
        Ok(page)
    }

    async fn details(&self, shared: &Shared, port: &Port, mut streams: Vec<Value>) -> Answer {
        for stream in &mut streams {
            stream["name"] = stream["config"]["name"].clone();
            self.trim(stream);
            if self.depth < Depth::Consumers || stream["state"]["consumer_count"] == 0 {
                continue;
            }

            let mut consumers = match list(shared, port, stream["name"].as_str()).await {
                Err(just_removed) if just_removed.is_not_found() => continue,
                consumers => consumers?,
            };
            consumers.iter_mut().for_each(|consumer| self.trim(consumer));
            stream["consumer_detail"] = consumers.into();
        }
        Ok(streams.into())
    }

    fn trim(&self, description: &mut Value) {
        if let Some(fields) = description.as_object_mut().filter(|_| !self.with_config) {
            fields.remove("config");
        }
    }
}

/// All consumers of a stream, or else all streams.
async fn list(shared: &Shared, port: &Port, stream: Option<&str>) -> Result<Vec<Value>, ApiError> {
    let mut all = Vec::new();
    loop {
        let request = json!({ "offset": all.len() }).to_string();
        let call = Call { shared, port, log: &port.log, payload: request.as_bytes() };
        let names_only = false;
        let (mut page, endpoint, field) = match stream {
            Some(stream) => (
                consumers::list(&call, stream, names_only).await?,
                Endpoint::Consumers { stream, names_only },
                "consumers",
            ),
            None => (streams::list(&call, names_only).await?, Endpoint::Streams { names_only }, "streams"),
        };

        vitals::add_to_answer(&port.log, endpoint, &mut page).await;
        all.extend(vitals::rows(&mut page, field).iter_mut().map(Value::take));
        if all.len() as u64 >= page["total"].as_u64().unwrap_or(0) {
            return Ok(all);
        }
    }
}
