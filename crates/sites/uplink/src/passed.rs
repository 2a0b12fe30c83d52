//! Tells what a leaf copies again after a reset from what is new to it.

use bytes::Bytes;
use sinew_wire::entry::prefix_len;
use sinew_wire::stream::Position;

use crate::message::Page;

/// Whether a page starts with messages that the leaf has `passed` before. If so, it is ended after the last of them.
pub fn keep_history(page: &mut Page, entries: &mut Bytes, passed: Position) -> bool {
    let is_same_stream = (page.next.born, page.next.stream_id) == (passed.born, passed.stream_id);
    if !is_same_stream || page.runs.first().is_none_or(|run| run.first_seq > passed.seq) {
        return false;
    } else if page.next.seq <= passed.seq {
        return true;
    }

    page.runs.retain(|run| run.first_seq <= passed.seq);
    let mut len = 0;
    for run in &mut page.runs {
        run.messages = u64::from(run.messages).min(passed.seq - run.first_seq + 1) as u32;
        run.bytes = prefix_len(entries.get(len..).unwrap_or_default(), run.messages as usize) as u32;
        len += run.bytes as usize;
    }
    entries.truncate(len);

    page.behind = page.behind.saturating_add(page.next.seq - passed.seq);
    page.next = passed;
    page.messages = None;
    true
}
