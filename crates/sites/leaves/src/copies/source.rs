//! Reads the stream that a copy is made from, in whichever realm it is.

use bytes::Bytes;
use sinew_observe::wall_clock_ms;
use sinew_replica::serve::{StoreClient, parse_patterns};
use sinew_topic::overlaps;
use sinew_uplink::message::Page;
use sinew_uplink::{Resume, resume};
use sinew_wire::entry::Entries;
use sinew_wire::stream::{self, CopiedRun, CopyInfo, Fetch, Position, Rejection, StoredRun, StreamKind};

/// The stored messages after a number. With `topics`, only those that match.
pub(super) async fn fetch(
    store: &StoreClient,
    source: &CopyInfo,
    topics: Option<&[String]>,
    (after, wait): (u64, bool),
) -> Result<(stream::Page, Bytes), Rejection> {
    let fetch = Fetch {
        stream: source.stream.config.name.clone(),
        stream_id: source.stream.id,
        topics: topics.unwrap_or(&source.stream.config.topics).to_vec(),
        filtered: topics.is_some(),
        from: after.saturating_add(1),
        since_ms: 0,
        // Then only what retention has removed counts as missed, and no replaced value.
        live_after: u64::MAX / 2,
        current_only: false,
        wait,
    };
    store.fetch_runs(fetch).await
}

/// Waits until there is a page after `position`, or a bucket no longer has this many `messages`.
///
/// With `topics` it reads for a mirror, and otherwise for the hub.
pub(super) async fn read(
    store: &StoreClient,
    (name, topics): (&str, Option<&[String]>),
    (position, messages): (Option<Position>, Option<u64>),
) -> Result<(Page, Bytes), Rejection> {
    let mut source = store.copy_info(name, true).await?;
    if resume(&source, position).is_restart {
        // It may be only this replica that lacks the copied messages.
        source = store.copy_info(name, false).await?;
    }
    if let Some(topics) = topics {
        let (wanted, stored) = (parse_patterns(topics)?, parse_patterns(&source.stream.config.topics)?);
        if !wanted.iter().any(|wanted| stored.iter().any(|stored| overlaps(wanted, stored))) {
            return Err(Rejection::Invalid(format!("{name} stores nothing that matches {}", topics.join(" "))));
        }
    }
    let is_mirrored_bucket = topics.is_some() && source.stream.config.kind == StreamKind::Bucket;
    let Resume { mut after, is_restart } = resume(&source, position);
    if is_restart && is_mirrored_bucket {
        after = 0;
    }
    let mut missed = 0;
    loop {
        let count = |source: &CopyInfo, seq| {
            (is_mirrored_bucket && seq == source.stream.last_seq).then_some(source.stream.messages)
        };
        let must_answer = is_restart || count(&source, after).is_some_and(|count| Some(count) != messages);
        let (page, entries) = fetch(store, &source, topics, (after, !must_answer)).await?;
        let id = source.stream.id;
        after = page.next.saturating_sub(1);
        missed += page.missed;

        source = store.copy_info(name, true).await?;
        if source.stream.id != id {
            return Err(Rejection::Unavailable(format!("{name} was just created again")));
        } else if must_answer || !page.runs.is_empty() || (missed > 0 && page.at_end) {
            let page = Page {
                runs: described(page.runs, &entries),
                next: source.at(after),
                is_restart,
                missed,
                behind: source.stream.last_seq.saturating_sub(after),
                keep_last: source.stream.config.keep_last.filter(|_| is_mirrored_bucket),
                messages: count(&source, after),
            };
            return Ok((page, entries));
        }
    }
}

fn described(runs: Vec<StoredRun>, mut entries: &[u8]) -> Vec<CopiedRun> {
    let now = wall_clock_ms();
    let describe = |StoredRun { label, first_seq, time_ms, bytes, .. }| {
        let messages = Entries::new(entries.split_off(..bytes as usize).unwrap_or_default()).count() as u32;
        let left = |ms: u64| ms.saturating_sub(now.saturating_sub(time_ms));
        let ttl_ms = if label.ttl_ms > 0 { left(label.ttl_ms).max(1) } else { 0 };
        CopiedRun {
            topic: label.topic,
            first_seq,
            messages,
            bytes,
            ttl_ms,
            delay_ms: left(label.delay_ms),
            deleted: label.deleted,
        }
    };
    runs.into_iter().map(describe).collect()
}
