//! Gives copied messages the date at which their leaf stored them. The hub does that, so the link carries one per run.

use std::time::{Duration, UNIX_EPOCH};

use bytes::{Bytes, BytesMut};
use sinew_stream::{CopyPage, LEAF_TIME_HEADER, has_leaf_time};
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::stream::CopiedRun;
use sinew_wire::{MAX_RUN_BYTES, MAX_RUN_MESSAGES, encode_header};

/// The end of the year 9999.
const LAST_DATE: u64 = 253_402_300_799_999;

/// Splits the runs that grow too large. `None` unless each run has a date and matches its entries.
pub(super) fn stamped(page: &CopyPage, dates: &[u64], mut entries: &[u8]) -> Option<(CopyPage, Bytes)> {
    let messages: u64 = page.runs.iter().map(|run| u64::from(run.messages)).sum();
    if dates.len() != page.runs.len() || messages > MAX_RUN_MESSAGES as u64 {
        return None;
    }

    let mut runs = Vec::new();
    let mut out = BytesMut::new();
    let mut headers = BytesMut::new();
    for (run, &date) in page.runs.iter().zip(dates) {
        let own = entries.split_off(..run.bytes as usize)?;
        if Entries::new(own).count() != run.messages as usize {
            return None;
        }

        let text =
            humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(date.min(LAST_DATE))).to_string();
        let mut part = CopiedRun { messages: 0, bytes: 0, ..run.clone() };
        for (_, entry) in Entries::new(own) {
            headers.clear();
            headers.extend_from_slice(entry.headers);
            // In a tree of realms, the first leaf's date stays.
            if !run.deleted && !has_leaf_time(entry.headers) {
                let _no_room = encode_header(LEAF_TIME_HEADER, text.as_bytes(), &mut headers);
            }

            let entry = Entry { headers: &headers, ..entry };
            if part.messages > 0 && part.bytes as usize + entry.encoded_len() > MAX_RUN_BYTES {
                let first_seq = part.first_seq.checked_add(part.messages.into())?;
                runs.push(std::mem::replace(&mut part, CopiedRun { first_seq, messages: 0, bytes: 0, ..run.clone() }));
            }

            part.messages += 1;
            part.bytes += entry.encoded_len() as u32;
            entry.encode(&mut out);
        }
        runs.push(part);
    }
    Some((CopyPage { runs, target: page.target.clone(), ..*page }, out.freeze()))
}
