//! One stream in the files of another store.

use std::collections::VecDeque;

use anyhow::{Result, bail};
use bytes::Bytes;
use sinew_replica::serve::Archive;
use sinew_wire::entry::Entries;
use sinew_wire::stream::{ConsumerDetails, CopyInfo, Feed, Fetch, List, Response, StreamDetails};

use crate::commands::streams::import::writer::Message;

pub(super) struct Source<'a> {
    pub(super) archive: &'a Archive,
    pub(super) stream: StreamDetails,
    /// Each with its first unfinished message, in that order.
    pub(super) consumers: Vec<(u64, ConsumerDetails)>,
    pub(super) feed: Option<Fed>,
    /// For each of its sources, the id of the origin if that exists.
    pub(super) origins: Vec<Option<u64>>,
}

pub(super) struct Fed {
    pub(super) feed: Feed,
    /// The topics that are published to the stream.
    pub(super) subjects: Vec<String>,
    pub(super) positions: Vec<u64>,
}

impl<'a> Source<'a> {
    pub(super) fn read(archive: &'a Archive, name: &str) -> Result<Self> {
        let mut consumers = Vec::new();
        let mut after = String::new();
        loop {
            let page = archive.state(|state| state.consumer_details(name, None, &after))??;
            let Response::ConsumerDetails(stream, rows, more) = page else { bail!("cannot list the consumers") };
            for row in rows {
                let first = archive.state(|state| state.first_unfinished(name, &row.config.name))?;
                consumers.push((first.unwrap_or(0), row));
            }

            let Some(last) = more else {
                consumers.sort_by_key(|(first, _)| *first);
                let feed = archive.state(|state| state.feed_of(stream.id))?;
                let feed = feed.map(|(feed, subjects, positions)| Fed { feed, subjects, positions });
                let origins = archive.state(|state| state.origins(stream.id))?;
                return Ok(Self { archive, stream: *stream, consumers, feed, origins });
            };
            after = last;
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.stream.config.name
    }

    /// Also by its name for NATS clients.
    pub(super) fn is_named(&self, name: &str) -> bool {
        self.name() == name || self.stream.rules.as_ref().is_some_and(|rules| rules.alias == name)
    }

    /// `None` before format 5 of the log.
    pub(super) fn copy_info(&self) -> Result<Option<CopyInfo>> {
        let list = List { name: Some(self.name().to_owned()), ..List::default() };
        let Ok(Response::Copies(mut rows, _)) = self.archive.state(|state| state.copies(&list))? else {
            return Ok(None);
        };
        Ok(rows.pop())
    }

    /// The messages from this number on, of all topics or of one pattern.
    pub(super) fn messages(&self, from: u64, filter: Option<String>) -> Messages<'a> {
        let fetch = Fetch {
            stream: self.name().to_owned(),
            stream_id: self.stream.id,
            filtered: filter.is_some(),
            topics: filter.map_or_else(|| self.stream.config.topics.clone(), |pattern| vec![pattern]),
            from,
            since_ms: 0,
            live_after: self.stream.last.0,
            current_only: false,
            wait: false,
        };
        Messages { archive: self.archive, fetch, unread: VecDeque::new(), lost: 0 }
    }
}

pub(super) struct Messages<'a> {
    archive: &'a Archive,
    fetch: Fetch,
    unread: VecDeque<Message>,
    /// Those that were passed over, because the files no longer have their bytes.
    pub(super) lost: u64,
}

impl Messages<'_> {
    pub(super) async fn next(&mut self) -> Result<Option<Message>> {
        while self.unread.is_empty() && self.fetch.from <= self.fetch.live_after {
            self.read_page()?;
            // Reading blocks, and the connection needs its turn.
            tokio::task::yield_now().await;
        }
        Ok(self.unread.pop_front())
    }

    fn read_page(&mut self) -> Result<()> {
        let selection = self.archive.state(|state| state.fetch(&self.fetch))??;
        self.fetch.from = selection.page.next;

        for piece in &selection.pieces {
            let Some((run, entries)) = self.archive.read(piece)? else {
                self.lost += piece.messages();
                continue;
            };

            let entries = Bytes::from(entries);
            self.unread.extend(Entries::new(&entries).zip(run.first_seq..).map(|((_, entry), seq)| Message {
                seq,
                time_ms: run.time_ms,
                label: run.label.clone(),
                id: entries.slice_ref(entry.id),
                headers: entries.slice_ref(entry.headers),
                payload: entries.slice_ref(entry.payload),
            }));
        }
        Ok(())
    }
}
