//! A message from a stream, and its JSON.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};
use sinew_wire::entry::{self, Entries, Entry, EntryLimits};
use sinew_wire::stream::StoredRun;

use crate::json::Payload;
use crate::shown;

#[derive(Debug, Clone)]
pub(super) struct Stored {
    pub(super) run: Arc<StoredRun>,
    pub(super) seq: u64,
    id: Bytes,
    headers: Bytes,
    payload: Bytes,
}

impl Stored {
    /// The messages of a page. `None` if the entries are not those of the runs.
    pub(super) fn split(runs: Vec<StoredRun>, mut entries: Bytes) -> Option<Vec<Self>> {
        let mut messages = Vec::new();
        for run in runs.into_iter().map(Arc::new) {
            let limits = EntryLimits { payload: usize::MAX, headers: usize::MAX };
            entry::validate(entries.get(..run.bytes as usize)?, &limits).ok()?;
            let block = entries.split_to(run.bytes as usize);
            messages.extend((run.first_seq..=u64::MAX).zip(Entries::new(&block)).map(|(seq, (_, entry))| {
                let [id, headers, payload] = [entry.id, entry.headers, entry.payload].map(|part| block.slice_ref(part));
                Self { run: Arc::clone(&run), seq, id, headers, payload }
            }));
        }
        Some(messages)
    }

    pub(super) fn entry(&self) -> Entry<'_> {
        Entry { id: &self.id, headers: &self.headers, payload: &self.payload }
    }

    /// As `sinew sub --from --json` prints it. `size` is that of the whole payload.
    pub(super) fn as_message(&self, preview: Option<usize>) -> Value {
        let (label, payload) = (&self.run.label, shown::start_of(&self.payload, preview));
        let mut message = json!(shown::message(
            &label.topic,
            Entry { payload, ..self.entry() },
            &label.publisher.to_string(),
            self.seq
        ));
        if let Some((topic, seq)) = label.source.as_deref() {
            (message["source_topic"], message["source_seq"]) = (topic.as_str().into(), (*seq).into());
        }
        if self.run.deliveries > 0 {
            message["deliveries"] = self.run.deliveries.into();
        }
        self.completed(message)
    }

    /// As `sinew kv get --json` prints it.
    pub(super) fn as_key(&self, preview: Option<usize>) -> Value {
        let mut names = self.run.label.topic.splitn(3, '.').skip(1);
        let mut key = json!({ "bucket": names.next(), "key": names.next(), "revision": self.seq });
        match Payload::of(shown::start_of(&self.payload, preview)) {
            _ if self.run.label.deleted => {}
            Payload::Text(text) => key["value"] = text.into(),
            Payload::Bytes(encoded) => key["value_b64"] = encoded.into(),
        }
        self.completed(key)
    }

    fn completed(&self, mut object: Value) -> Value {
        (object["time"], object["size"]) = (shown::time(self.run.time_ms).into(), self.payload.len().into());
        if self.run.label.deleted {
            object["deleted"] = true.into();
        }
        object
    }
}
