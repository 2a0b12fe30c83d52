//! Prepares the next page of a source. Only the leader does, so these rules are no part of the log's format.

use bytes::BytesMut;
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::stream::{Fetch, Label, Mapping, PAGE_BYTES, Page, Rejection, Start, StoredRun, WhenFull};
use sinew_wire::{Headers, encode_header};

use crate::copy_step::{SourcePage, SourceRun};
use crate::declare::check_holdable;
use crate::fed::{Bookmark, Fed, invalid_result};
use crate::marker::encode_expiry_headers;
use crate::read::Selection;
use crate::run::{Location, Span};
use crate::source_state::being_imported;
use crate::state::State;
use crate::stream::Stream;

/// Says where a message of a source has come from.
const SOURCE_HEADER: &str = "Nats-Stream-Source";

/// What a run adds to a page besides its topic and its entries, at most.
const RUN_OVERHEAD: usize = 112;

impl State {
    /// Begins the next page of a stream's source, and selects the messages for it. `None` if there is nothing to do.
    pub fn begin_source_page(&self, stream_id: u64, source: usize) -> Option<(SourcePage, Selection)> {
        let target = self.streams.get(&stream_id)?;
        let fed = target.fed.as_ref()?;
        let declared = fed.feed.sources.get(source)?;
        let expected = fed.bookmarks.get(source)?.clone();
        let origin = self.origin(&declared.origin).ok()?;
        if being_imported(target, origin).is_some() {
            return None;
        }

        let seq = match declared.start {
            _ if expected.origin == origin.index.owner => expected.seq,
            Start::Seq(first) if expected.origin == 0 => first.saturating_sub(1).min(u64::MAX / 4),
            _ => 0,
        };
        let next = Bookmark { origin: origin.index.owner, seq, problem: None, ..expected };
        if next == expected && seq >= origin.last_seq {
            return None;
        }

        let fetch = Fetch {
            stream: origin.config.name.clone(),
            stream_id: origin.id,
            topics: declared.mappings.iter().map(|mapping| mapping.from.clone()).collect(),
            // In a filter, a leading wildcard would leave out the keys of buckets.
            filtered: !declared.mappings.iter().any(|mapping| mapping.from.starts_with(['*', '>'])),
            from: seq + 1,
            since_ms: if let Start::TimeMs(date) = declared.start { date } else { 0 },
            // Then only what retention has removed counts as missed, and no replaced value.
            live_after: u64::MAX / 2,
            current_only: false,
            wait: false,
        };
        let selection =
            self.fetch_up_to(&fetch, if expected.problem.is_some() { 0 } else { PAGE_BYTES }, usize::MAX).ok()?;
        Some((SourcePage { stream_id, version: fed.version, source, expected, next, runs: Vec::new() }, selection))
    }

    /// Adds the messages that were `read` to a page, as far as its stream will take them. Returns the page's entries, or
    /// `None` if it would change nothing.
    pub fn fill_source_page(&self, page: &mut SourcePage, read: &Page, mut entries: &[u8]) -> Option<BytesMut> {
        let (target, fed) = self.target_of(page).ok()?;
        let origin = self.origin(&fed.feed.sources[page.source].origin).ok()?;
        let unchanged = page.next.clone();
        page.next.seq = read.next.saturating_sub(1);
        // What the origin had removed before the copy began is no loss.
        page.next.missed += if page.expected.origin == 0 { 0 } else { read.missed };

        let mut draft =
            Draft { state: self, target, origin, fed, page, out: BytesMut::new(), messages: 0, overhead: 0 };
        let added = read
            .runs
            .iter()
            .try_for_each(|run| draft.add(run, entries.split_off(..run.bytes as usize).unwrap_or_default()));
        let Draft { mut out, .. } = draft;

        if let Err((seq, problem)) = added {
            page.next.seq = seq - 1;
            page.next.problem = page.runs.is_empty().then(|| format!("message {seq}: {problem}"));
        }
        if let Err(problem) = self.topics_after(page, target, fed) {
            page.next = Bookmark { problem: Some(problem.to_string()), ..unchanged };
            page.runs.clear();
            out.clear();
        }
        (page.next != page.expected).then_some(out)
    }
}

/// A page in the making.
struct Draft<'a> {
    state: &'a State,
    target: &'a Stream,
    origin: &'a Stream,
    fed: &'a Fed,
    page: &'a mut SourcePage,
    out: BytesMut,
    messages: u64,
    overhead: usize,
}

impl Draft<'_> {
    /// Fails with the number of the first message that it does not take.
    fn add(&mut self, run: &StoredRun, entries: &[u8]) -> Result<(), (u64, Rejection)> {
        let mappings = &self.fed.routes.sources[self.page.source].mappings;
        let Some(mapping) = mappings.iter().position(|mapping| mapping.covers(&run.label.topic)) else { return Ok(()) };
        let label = self.label(run, mapping).map_err(|problem| (run.first_seq, problem))?;
        self.overhead += label.topic.len() + RUN_OVERHEAD;

        for (seq, (offset, original)) in (run.first_seq..).zip(Entries::new(entries)) {
            let headers = self.headers(run, seq, mapping, original.headers);
            let entry = Entry { headers: &headers, ..original };
            let bytes = entry.encoded_len() as u32;
            let checked = self.target.check_rules(None, 0, &entries[offset..offset + original.encoded_len()]);
            checked.and_then(|()| self.check_room(&label, bytes)).map_err(|problem| (seq, problem))?;

            entry.encode(&mut self.out);
            self.messages += 1;
            match self.page.runs.last_mut().filter(|_| seq > run.first_seq) {
                Some(begun) => {
                    begun.messages += 1;
                    begun.bytes += bytes;
                }
                None => {
                    let rolls_up = self.rolls_up(original.headers);
                    let label = label.clone();
                    self.page.runs.push(SourceRun {
                        label,
                        first_seq: seq,
                        date: run.time_ms,
                        messages: 1,
                        bytes,
                        rolls_up,
                    });
                }
            }
        }
        Ok(())
    }

    fn label(&self, run: &StoredRun, mapping: usize) -> Result<Label, Rejection> {
        let route = &self.fed.routes.sources[self.page.source];
        let Label { ref topic, publisher, ttl_ms, delay_ms, deleted, .. } = run.label;
        if !route.allowed.iter().any(|allowed| allowed.matches(topic)) {
            let advice = "its topic is beyond the permissions that the source was declared with; update the stream";
            return Err(Rejection::Denied(advice.to_owned()));
        }

        let topic = route.mappings[mapping].apply(topic).ok_or_else(invalid_result)?;
        check_holdable(&self.fed.routes.rename(&topic)?)?;

        let age = match self.target.is_mirror() || ttl_ms.max(delay_ms) == 0 {
            true => 0,
            false => self.state.age(self.origin.id, run.first_seq, run.time_ms, self.state.common.now),
        };
        // In a stream with rules, a marker with a time to live stands for an expiry, and not for a deletion.
        let is_deletion = deleted && self.origin.rules().is_none();
        let expires = ttl_ms > 0 && !is_deletion && self.keeps_ttl();
        let ttl_ms = if expires { ttl_ms.saturating_sub(age).max(1) } else { 0 };
        Ok(Label { topic, publisher, ttl_ms, delay_ms: delay_ms.saturating_sub(age), deleted, source: None })
    }

    fn keeps_ttl(&self) -> bool {
        self.target.rules().is_some_and(|rules| rules.allow_ttl)
    }

    fn headers(&self, run: &StoredRun, seq: u64, mapping: usize, original: &[u8]) -> BytesMut {
        let is_mirror = self.target.is_mirror();
        let mut headers = BytesMut::new();
        for (key, value) in Headers::decode(original).unwrap_or_default().iter() {
            if !key.starts_with("Nats-Expected-") && (is_mirror || key != SOURCE_HEADER) {
                let _has_fitted_before = encode_header(key, value, &mut headers);
            }
        }

        // Only its time to live tells an expiry from a deletion. Where that changes, the headers must say it.
        let is_expiry = run.label.deleted && run.label.ttl_ms > 0 && self.origin.rules().is_some();
        let keeps_label = is_mirror && self.keeps_ttl();
        if is_expiry && original.is_empty() && !keeps_label {
            encode_expiry_headers(run.label.ttl_ms, &mut headers);
        }

        // NATS clients get the headers of a marker only if it has no others.
        if !(is_mirror || run.label.deleted && headers.is_empty()) {
            let source = &self.fed.feed.sources[self.page.source];
            let Mapping { from, to } = &source.mappings[mapping];
            let to = if to.is_empty() { ">" } else { to };
            let value = format!("{} {seq} {from} {to} {}", source.origin, run.label.topic).replace(" $kv.", " $KV.");
            let _no_room = encode_header(SOURCE_HEADER, value.as_bytes(), &mut headers);
        }
        headers
    }

    /// A rollup of the whole stream is not passed on: any client of the SDK could write that header.
    fn rolls_up(&self, headers: &[u8]) -> bool {
        self.target.rules().is_some_and(|rules| rules.allow_rollup)
            && matches!(Headers::decode(headers).unwrap_or_default().get("Nats-Rollup"), Some(b"sub"))
    }

    /// Keeps out of the log what the stream would refuse. It is exact for the page's first message.
    fn check_room(&self, label: &Label, bytes: u32) -> Result<(), Rejection> {
        let Stream { config, index, .. } = self.target;
        if self.messages == 0 {
            let topic = self.fed.routes.rename(&label.topic)?;
            let span = Span::whole(Location { len: bytes, ..Location::default() }, 1);
            let deletes = label.deleted && self.target.current(&topic, self.state.tables()).is_some();
            return if deletes { Ok(()) } else { self.state.check_room(self.target, &topic, span) };
        }

        let total = self.out.len() + bytes as usize;
        let is_over = config.keep_count.is_some_and(|most| index.messages + self.messages >= most)
            || config.keep_bytes.is_some_and(|most| index.bytes + total as u64 > most);
        if total + self.overhead > PAGE_BYTES || (is_over && config.full == WhenFull::Refuse) {
            return Err(Rejection::Full(config.name.clone()));
        }
        Ok(())
    }
}
