//! Reads the stream that a copy is made from, in whichever realm it is.

use bytes::Bytes;
use sinew_replica::serve::{CopyStep, StoreClient, parse_patterns};
use sinew_topic::overlaps;
use sinew_uplink::message::{Follow, Page};
use sinew_uplink::{Resume, Source};
use sinew_wire::entry::Entries;
use sinew_wire::stream::{self, CopiedRun, CopyInfo, Fetch, Rejection, StoredRun, StreamKind};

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

/// A page, its epoch and its entries.
pub(super) type Read = (Page, u64, Bytes);

/// With `stale`, any replica may answer.
pub(super) async fn look_up(store: &StoreClient, name: &str, stale: bool) -> Result<Source, Rejection> {
    let (info, history) = store.history(name, stale).await?;
    Ok(Source { info, history })
}

/// Reads for a leaf. `None` if that takes the receipts which the leaf has left out.
pub(super) async fn follow(store: &StoreClient, name: &str, asked: &Follow) -> Result<Option<Read>, Rejection> {
    let Follow { topics, held, .. } = asked;
    let mut source = look_up(store, name, true).await?;
    if held.place.is_some_and(|place| !source.has(place)) {
        // It may be only this replica that lacks the copied messages.
        source = look_up(store, name, false).await?;
    }

    let wanted = parse_patterns(topics)?;
    let stored = parse_patterns(&source.info.stream.config.topics)?;
    if !wanted.iter().any(|wanted| stored.iter().any(|stored| overlaps(wanted, stored))) {
        return Err(Rejection::Invalid(format!("{name} stores nothing that matches {}", topics.join(" "))));
    }

    let resume = source.resume_from_hub(held, asked.starts_empty);
    if resume.is_restart && asked.is_partial {
        return Ok(None);
    }

    if resume.is_restart && source.is_overtaken(held) {
        store.trim_copy(CopyStep::EndEpoch(name.to_owned())).await?;
    }

    // Only a copy with a position can tell what it misses.
    let at_once = asked.at_once || resume.is_restart || held.place.is_none();
    read(store, &mut source, Some(asked), resume, at_once).await.map(Some)
}

/// Waits until there is a page, or a mirrored bucket no longer has as many messages. Keeps `source` current.
///
/// Without a `mirror`, it reads for the hub.
pub(super) async fn read(
    store: &StoreClient,
    source: &mut Source,
    mirror: Option<&Follow>,
    mut resume: Resume,
    at_once: bool,
) -> Result<Read, Rejection> {
    let topics = mirror.map(|mirror| &mirror.topics[..]);
    let messages = mirror.and_then(|mirror| mirror.messages);
    let is_mirrored_bucket = mirror.is_some() && source.info.stream.config.kind == StreamKind::Bucket;
    let count = |source: &Source, seq| {
        (is_mirrored_bucket && seq == source.info.stream.last_seq).then_some(source.info.stream.messages)
    };

    let start = resume.after;
    let mut missed = 0;
    loop {
        let must_answer = at_once || count(source, resume.after).is_some_and(|count| Some(count) != messages);
        let (mut page, mut entries) = fetch(store, &source.info, topics, (resume.after, !must_answer)).await?;
        refresh(store, source, resume.after, page.next.saturating_sub(1)).await?;

        entries.truncate(source.cut(resume, &mut page));
        resume.after = page.next.saturating_sub(1);
        missed += page.missed;

        // Numbers without messages must leave a leaf's backlog too.
        let has_news = missed > 0 || (mirror.is_none() && resume.after > start);
        if must_answer || !page.runs.is_empty() || (has_news && page.at_end) {
            let next = source.place(resume.after);
            let page = Page {
                dates: page.runs.iter().map(|run| run.time_ms).collect(),
                runs: described(store, source.info.stream.id, page.runs, &entries).await?,
                next: next.position,
                is_restart: resume.is_restart,
                missed,
                behind: source.given(resume.after, source.info.stream.last_seq),
                keep_last: source.info.stream.config.keep_last.filter(|_| is_mirrored_bucket),
                messages: count(source, resume.after),
            };
            return Ok((page, next.epoch, entries));
        }
    }
}

/// Learns the history of the numbers up to `last`. Fails unless it continues the known one up to `after`.
async fn refresh(store: &StoreClient, source: &mut Source, after: u64, last: u64) -> Result<(), Rejection> {
    let name = source.info.stream.config.name.clone();
    for stale in [true, false] {
        let new = look_up(store, &name, stale).await?;
        let is_same = new.info.stream.id == source.info.stream.id && new.has(source.place(after));
        if is_same && new.info.stream.last_seq >= last {
            *source = new;
            return Ok(());
        }
    }
    Err(Rejection::Unavailable(format!("{name} was just created again or set back")))
}

async fn described(
    store: &StoreClient,
    stream_id: u64,
    runs: Vec<StoredRun>,
    mut entries: &[u8],
) -> Result<Vec<CopiedRun>, Rejection> {
    let has_deadlines = runs.iter().any(|run| run.label.ttl_ms > 0 || run.label.delay_ms > 0);
    let mut ages = if has_deadlines { store.caller().ages(stream_id, &runs).await? } else { Vec::new() }.into_iter();

    let describe = |StoredRun { label, first_seq, bytes, .. }| {
        let age = ages.next().unwrap_or(0);
        let messages = Entries::new(entries.split_off(..bytes as usize).unwrap_or_default()).count() as u32;
        let left = |ms: u64| ms.saturating_sub(age);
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
    Ok(runs.into_iter().map(describe).collect())
}
