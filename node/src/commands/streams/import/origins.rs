//! How far the mirror or the sources of a server's stream have got in their origins.

use std::collections::HashMap;

use anyhow::Result;
use serde_json::Value;
use sinew_wire::Headers;

use super::connection::Connection;

/// The origin's name and the first filter, which tell the sources of a stream apart.
type Key = (String, String);

/// For each source, the origin's number of the last message that the stream still has.
#[derive(Default)]
pub(super) struct Traces(HashMap<Key, u64>);

impl Traces {
    pub(super) fn note(&mut self, headers: Headers<'_>) -> Option<()> {
        let mut words = str::from_utf8(headers.get("Nats-Stream-Source")?).ok()?.split(' ');
        let name = words.next()?;
        let seq = words.next()?.parse().ok()?;

        // Servers before 2.10 name no filter.
        let filter = words.next().and_then(|filters| filters.split('\x0c').next()).unwrap_or_default();
        self.0.insert((name.to_owned(), filter.to_owned()), seq);
        Some(())
    }
}

pub(super) struct Origin {
    pub(super) name: String,
    filter: String,
    /// `None` if the server does not have the origin.
    pub(super) last_seq: Option<u64>,
    /// Whether it has interest or workqueue retention.
    pub(super) is_consumed: bool,
    /// The position, if the server tells it.
    told: Option<u64>,
}

fn key_of(source: &Value) -> Key {
    let filters = [&source["filter_subject"], &source["subject_transforms"][0]["src"]];
    let filter = filters.into_iter().filter_map(Value::as_str).find(|filter| !filter.is_empty());
    (source["name"].as_str().unwrap_or_default().to_owned(), filter.unwrap_or(">").to_owned())
}

impl Origin {
    /// One for the mirror or for each source in the description of a stream, in their order.
    pub(super) async fn read_all(server: &mut Connection, info: &Value) -> Result<Vec<Self>> {
        let mirror = Some(&info["config"]["mirror"]).filter(|mirror| mirror.is_object());
        let mut origins = Vec::new();
        for source in mirror.into_iter().chain(info["config"]["sources"].as_array().into_iter().flatten()) {
            let key = key_of(source);
            sinew_wire::stream::check_name(&key.0)?;
            let origin = server.stream_info(&key.0).await?;
            origins.push(Self::new(key, info, origin.as_ref()));
        }
        Ok(origins)
    }

    fn new(key: Key, info: &Value, origin: Option<&Value>) -> Self {
        let last_seq = origin.and_then(|origin| origin["state"]["last_seq"].as_u64());
        let progress = info["sources"].as_array().into_iter().flatten().find(|found| key_of(found) == key);
        let told = match progress {
            _ if info["config"]["mirror"].is_object() => info["state"]["last_seq"].as_u64(),
            Some(progress) if progress["seq"].is_u64() => progress["seq"].as_u64(),
            // Older servers only tell the lag.
            Some(progress) if has_caught_up(progress, info) => last_seq,
            _ => None,
        };

        let (name, filter) = key;
        let is_consumed = origin.is_some_and(|origin| origin["config"]["retention"] != "limits");
        Self { name, filter, last_seq, is_consumed, told }
    }

    /// Whether the position comes from the messages that are left, so that removed ones may be copied again.
    pub(super) const fn is_unsure(&self) -> bool {
        self.told.is_none() && self.last_seq.is_some()
    }

    /// The origin's last number that the source has passed, or 0.
    pub(super) fn position(&self, traces: &Traces) -> u64 {
        let traced = |filter: &str| traces.0.get(&(self.name.clone(), filter.to_owned())).copied();
        let position = self.told.or_else(|| traced(&self.filter)).or_else(|| traced(""));
        position.min(self.last_seq).unwrap_or(0)
    }
}

/// The lag also reads 0 without a connection, and leaves out messages that a full stream has refused.
fn has_caught_up(progress: &Value, info: &Value) -> bool {
    let is_half_used = |limit: &str, used: &str| {
        info["config"][limit].as_u64().is_some_and(|limit| limit > 0 && info["state"][used].as_u64() >= Some(limit / 2))
    };
    let may_be_full = info["config"]["discard"] == "new"
        && (is_half_used("max_msgs", "messages") || is_half_used("max_bytes", "bytes"));

    // Heartbeats come every second or two.
    let is_connected = progress["active"].as_u64().is_some_and(|nanos| nanos < 5_000_000_000);
    progress["lag"] == 0 && progress["error"].is_null() && is_connected && !may_be_full
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_server_that_tells_only_the_lag_is_believed_only_while_its_source_runs() {
        let mut headers = bytes::BytesMut::new();
        sinew_wire::encode_header("Nats-Stream-Source", b"orders 7 > >", &mut headers).unwrap();
        let mut traces = Traces::default();
        traces.note(Headers::decode(&headers).unwrap());

        let origin = json!({ "config": { "retention": "limits" }, "state": { "last_seq": 20 } });
        for (lag, active, messages, position) in [(0, 1, 1, 20), (3, 1, 1, 7), (0, -1, 1, 7), (0, 1, 10, 7)] {
            let info = json!({
                "config": { "discard": "new", "max_msgs": 10 },
                "state": { "messages": messages },
                "sources": [{ "name": "orders", "lag": lag, "active": active }],
            });
            let found = Origin::new(key_of(&info["sources"][0]), &info, Some(&origin));
            assert_eq!((found.position(&traces), found.is_unsure()), (position, position == 7));
        }
    }
}
