//! The messages in a response.

use std::sync::Arc;

use bytes::Bytes;
use sinew_wire::entry::{self, Entries, Entry, EntryLimits};
use sinew_wire::stream::{Counts, Page, Response, StoredRun};

/// A message from a stream.
#[derive(Debug, Clone)]
pub struct StoredMessage {
    /// What it has in common with its neighbours: topic, publisher and time.
    pub run: Arc<StoredRun>,
    /// Its sequence number.
    pub seq: u64,
    /// Its id, or nothing.
    pub id: Bytes,
    /// Its encoded headers.
    pub headers: Bytes,
    /// Its payload.
    pub payload: Bytes,
}

impl StoredMessage {
    /// Whether its payload has raw arrays. For a client that reads no arrays, that means that JSON cannot hold them.
    pub fn has_arrays(&self) -> bool {
        sinew_wire::arrays::is_marked(&self.headers)
    }

    /// Its content.
    pub fn entry(&self) -> Entry<'_> {
        Entry { id: &self.id, headers: &self.headers, payload: &self.payload }
    }

    /// After [`StoreClient::fetch_marked`](super::StoreClient::fetch_marked): names the persistent MQTT session that has
    /// published it, among the clients of its publisher's login. `None` if the log does not know.
    pub fn mark(&self) -> Option<u32> {
        sinew_stream::shown_mark(self.run.deliveries)
    }
}

/// The result of one read.
#[derive(Debug, Default)]
pub struct Found {
    /// The messages, in order.
    pub messages: Vec<StoredMessage>,
    /// Where to go on. Its runs have moved into `messages`.
    pub page: Page,
    /// Only a scan and a take have counts.
    pub counts: Counts,
}

impl Found {
    /// `None` if the response is no page, or the entries are not those of its runs.
    pub(super) fn split(response: Response, mut entries: Bytes) -> Option<Self> {
        let mut found = match response {
            Response::Page(page) => Self { page, ..Self::default() },
            Response::Counted(page, counts) => Self { page, counts, ..Self::default() },
            _ => return None,
        };

        let limits = EntryLimits { payload: usize::MAX, headers: usize::MAX };
        found.messages.reserve(found.page.runs.len());
        for run in found.page.runs.drain(..).map(Arc::new) {
            entry::validate(entries.get(..run.bytes as usize)?, &limits).ok()?;
            let block = entries.split_to(run.bytes as usize);

            for (seq, (_, entry)) in (run.first_seq..=u64::MAX).zip(Entries::new(&block)) {
                found.messages.push(StoredMessage {
                    run: Arc::clone(&run),
                    seq,
                    id: block.slice_ref(entry.id),
                    headers: block.slice_ref(entry.headers),
                    payload: block.slice_ref(entry.payload),
                });
            }
        }
        Some(found)
    }
}
