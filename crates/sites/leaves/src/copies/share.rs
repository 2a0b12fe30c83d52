//! A leaf's *share* of a hub's stream: what it has asked for and may read.

use sinew_access::{Operation, Permit, Target, Verb};
use sinew_replica::serve::{StoreClient, parse_patterns};
use sinew_topic::{Pattern, covers};
use sinew_uplink::common;
use sinew_wire::stream::{Rejection, Scope, Start, StreamInfo};

/// The parts of `topics` that the leaf may read. If there are none, `topics`, so that the refusal names them.
pub(super) fn readable(permit: &Permit, stream: &str, topics: &[String]) -> Result<Vec<String>, Rejection> {
    if !permit.is_enforced() {
        return Ok(topics.to_vec());
    }

    let permissions = permit.permissions();
    let may_read = |pattern: &Pattern| {
        permissions.grants(Operation::Read, Target { topics: std::slice::from_ref(pattern), ..Target::stream(stream) })
    };

    let mut parts = Vec::new();
    for wanted in parse_patterns(topics)? {
        if may_read(&wanted) {
            parts.push(wanted.to_string());
            continue;
        }
        let allowed = permissions.allowed(Verb::Read).chain(permissions.allowed(Verb::Subscribe));
        let narrowed = allowed.filter_map(|(_, pattern)| common(&wanted, pattern)).filter(may_read);
        parts.extend(narrowed.map(|part| part.to_string()));
    }

    parts.sort_unstable();
    parts.dedup();
    Ok(if parts.is_empty() { topics.to_vec() } else { parts })
}

/// Whether these topics leave out none of the stream's.
pub(super) fn is_all(stream: &StreamInfo, topics: &[String]) -> Result<bool, Rejection> {
    let topics = parse_patterns(topics)?;
    Ok(parse_patterns(&stream.config.topics)?.iter().all(|stored| topics.iter().any(|topic| covers(topic, stored))))
}

/// Counts the messages of a share, so that the keys of other leaves cause no traffic.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The stream's last number and size, and the version of the permissions, at the last count.
    counted_at: Option<[u64; 3]>,
    messages: Option<u64>,
}

impl Tally {
    /// `None` if the stream has grown meanwhile. It may include messages that a deny hides.
    pub(super) async fn count(
        &mut self,
        store: &StoreClient,
        stream: &StreamInfo,
        topics: &[String],
    ) -> Result<Option<u64>, Rejection> {
        let version = Some([stream.last_seq, stream.messages, store.permit().generation()]);
        if std::mem::replace(&mut self.counted_at, version) == version {
            return Ok(self.messages);
        }

        let topics = readable(store.permit(), &stream.config.name, topics)?;
        self.messages = if is_all(stream, &topics)? {
            Some(stream.messages)
        } else {
            let scope = Scope { stream: stream.config.name.clone(), stream_id: stream.id, topics, filtered: true };
            let (_, counts) = store.count(&mut store.scan_of(scope, Start::First)).await?;
            (counts.last_seq == stream.last_seq).then_some(counts.messages)
        };
        Ok(self.messages)
    }
}
