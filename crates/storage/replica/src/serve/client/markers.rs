//! Keeps the meaning of markers that are copied to another realm.

use bytes::{Bytes, BytesMut};
use sinew_stream::encode_expiry_headers;
use sinew_wire::entry::{Entry, FIXED_LEN};
use sinew_wire::stream::{Rejection, StoredRun};

use super::requests::StoreClient;

impl StoreClient {
    /// Gives the markers of expiries among these runs of a stream their headers. Returns the new entries.
    pub async fn spell_out_expiries(
        &self,
        stream: &str,
        runs: &mut [StoredRun],
        mut entries: Bytes,
    ) -> Result<Bytes, Rejection> {
        let is_bare = |run: &StoredRun| run.label.deleted && run.label.ttl_ms > 0 && run.bytes as usize == FIXED_LEN;
        if !runs.iter().any(is_bare) || self.details(stream, false).await?.rules.is_none() {
            return Ok(entries);
        }

        let mut out = BytesMut::new();
        for run in runs {
            let own = entries.split_to(entries.len().min(run.bytes as usize));
            if !is_bare(run) {
                out.extend_from_slice(&own);
                continue;
            }

            let mut headers = BytesMut::new();
            encode_expiry_headers(run.label.ttl_ms, &mut headers);
            let entry = Entry { id: &[], headers: &headers, payload: &[] };
            run.bytes = entry.encoded_len() as u32;
            entry.encode(&mut out);
        }
        Ok(out.freeze())
    }
}
