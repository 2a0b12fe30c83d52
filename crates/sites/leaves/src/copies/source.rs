//! Reads the stream that a copy is made from, in whichever realm it is.

use bytes::Bytes;
use sinew_replica::serve::StoreClient;
use sinew_uplink::message::{Follow, FollowOptions, Page};
use sinew_uplink::{Resume, Source, shorten};
use sinew_wire::entry::Entries;
use sinew_wire::stream::{self, CopiedRun, CopyInfo, Fetch, Rejection, StoredRun, StreamKind};

use super::share::{Tally, is_all, readable};

/// The stored messages after a number. With `topics`, only those that match and may be read.
pub(super) async fn fetch(
    store: &StoreClient,
    source: &CopyInfo,
    topics: Option<&[String]>,
    (after, wait): (u64, bool),
) -> Result<(stream::Page, Bytes), Rejection> {
    let fetch = Fetch {
        stream: source.stream.config.name.clone(),
        stream_id: source.stream.id,
        topics: readable(store.permit(), &source.stream.config.name, topics.unwrap_or(&source.stream.config.topics))?,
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

/// Like [`fetch`], for a page of up to `limit` bytes.
async fn fetch_up_to(
    store: &StoreClient,
    source: &CopyInfo,
    topics: Option<&[String]>,
    start: (u64, bool),
    limit: Option<usize>,
) -> Result<(stream::Page, Bytes), Rejection> {
    let (mut page, mut entries) = fetch(store, source, topics, start).await?;
    let Some(limit) = limit else { return Ok((page, entries)) };

    // After a shortened page, the store takes this for a new reader, and starts with a small one.
    if !page.at_end && entries.len() < limit {
        let (more, rest) = fetch(store, source, topics, (page.next.saturating_sub(1), false)).await?;
        if more.missed == 0 {
            page = stream::Page { runs: [page.runs, more.runs].concat(), missed: page.missed, ..more };
            entries = [entries, rest].concat().into();
        }
    }

    entries.truncate(shorten(&mut page, &entries, limit));
    Ok((page, entries))
}

/// A page, its epoch and its entries.
pub(super) type Read = (Page, u64, Bytes);

/// With `stale`, any replica may answer.
pub(super) async fn look_up(store: &StoreClient, name: &str, stale: bool) -> Result<Source, Rejection> {
    let (info, history) = store.history(name, stale).await?;
    Ok(Source { info, history })
}

/// Waits until there is a page, or a mirrored bucket or object store no longer has as many messages. Keeps `source` current.
///
/// Without a `mirror`, it reads for the hub.
pub(super) async fn read(
    store: &StoreClient,
    source: &mut Source,
    mirror: Option<(&Follow, FollowOptions)>,
    mut resume: Resume,
    at_once: bool,
    limit: Option<usize>,
) -> Result<Read, Rejection> {
    let takes_former = mirror.is_some_and(|(_, options)| options.takes_former_topics);
    let mirror = mirror.map(|(asked, _)| asked);
    let topics = mirror.map(|mirror| &mirror.topics[..]);
    let messages = mirror.and_then(|mirror| mirror.messages);
    let is_mirrored_bucket = mirror.is_some() && source.info.stream.config.kind == StreamKind::Bucket;
    // The copy of a bucket or an object store should equal it. So what was removed here is no loss.
    let state = topics.filter(|_| is_mirrored_bucket || mirror.is_some_and(|mirror| mirror.starts_empty));
    let mut tally = Tally::default();

    let start = resume.after;
    let mut missed = 0;
    loop {
        let counted = count(store, source, state, resume.after, &mut tally).await?;
        let must_answer = at_once || (counted.is_some() && counted != messages);
        let filter = filter_of(store, source, topics, takes_former)?;
        let (mut page, mut entries) =
            fetch_up_to(store, &source.info, filter, (resume.after, !must_answer), limit).await?;
        refresh(store, source, resume.after, page.next.saturating_sub(1)).await?;
        if filter != filter_of(store, source, topics, takes_former)? {
            // The stream has got other topics during the wait.
            continue;
        }

        entries.truncate(source.cut(resume, &mut page));
        resume.after = page.next.saturating_sub(1);
        missed += if state.is_some() { 0 } else { page.missed };

        // Numbers without messages must leave a leaf's backlog too.
        let has_news = missed > 0 || (mirror.is_none() && resume.after > start);
        if !page.runs.is_empty() || (must_answer && mirror.is_none()) || ((must_answer || has_news) && page.at_end) {
            let entries = store.spell_out_expiries(&source.info.stream.config.name, &mut page.runs, entries).await?;
            let next = source.place(resume.after);
            // What has come since the read may be for other leaves.
            let end = if mirror.is_some() && page.at_end { resume.after } else { source.info.stream.last_seq };
            let page = Page {
                dates: page.runs.iter().map(|run| run.time_ms).collect(),
                runs: described(store, source.info.stream.id, page.runs, &entries).await?,
                next: next.position,
                seen: source.place(source.info.stream.last_seq),
                is_restart: resume.is_restart,
                missed,
                behind: source.given(resume.after, end),
                keep_last: source.info.stream.config.keep_last.filter(|_| is_mirrored_bucket),
                messages: count(store, source, state, resume.after, &mut tally).await?,
            };
            return Ok((page, next.epoch, entries));
        }
    }
}

/// The `topics` of a leaf, unless it gets the whole stream. The store still leaves out what the leaf may not read.
fn filter_of<'a>(
    store: &StoreClient,
    source: &Source,
    topics: Option<&'a [String]>,
    takes_former: bool,
) -> Result<Option<&'a [String]>, Rejection> {
    let stream = &source.info.stream;
    match topics {
        Some(topics) if takes_former && is_all(stream, &readable(store.permit(), &stream.config.name, topics)?)? => {
            Ok(None)
        }
        _ => Ok(topics),
    }
}

/// The messages on the `topics` of a mirrored state, if `seq` is the last number.
async fn count(
    store: &StoreClient,
    source: &Source,
    topics: Option<&[String]>,
    seq: u64,
    tally: &mut Tally,
) -> Result<Option<u64>, Rejection> {
    let stream = &source.info.stream;
    let Some(topics) = topics.filter(|_| seq == stream.last_seq) else { return Ok(None) };
    tally.count(store, stream, topics).await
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
