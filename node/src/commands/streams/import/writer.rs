//! Writes the messages of any source into one stream, from where an earlier run has stopped.

use std::collections::VecDeque;
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use indicatif::{ProgressBar, ProgressStyle};
use sinew_client::Client;
use sinew_client::streams::{ReadEvent, Reader, Receipt, Rejection, StoredMessage, StreamError};
use sinew_replica::StoreRequest;
use sinew_topic::Pattern;
use sinew_wire::entry::Entry;
use sinew_wire::stream::{Import, ImportRole, Imported, ImportedState, Label, Operation, StreamDetails};

use crate::output::Output;

/// Writes that may wait for their receipt.
pub(super) const MAX_OPEN: usize = 1_000;

/// A message as its source has stored it.
pub(super) struct Message {
    pub(super) seq: u64,
    pub(super) time_ms: u64,
    pub(super) label: Label,
    pub(super) id: Bytes,
    pub(super) headers: Bytes,
    pub(super) payload: Bytes,
}

impl Message {
    pub(super) fn entry(&self) -> Entry<'_> {
        Entry { id: &self.id, headers: &self.headers, payload: &self.payload }
    }

    /// Whether the other has the same topic, headers and payload.
    pub(super) fn equals(&self, other: &StoredMessage) -> bool {
        (other.topic(), other.as_stored().headers().as_bytes(), &other.payload()[..])
            == (self.label.topic.as_str(), &self.headers[..], &self.payload[..])
    }

    pub(super) fn is_on(&self, patterns: &[Pattern]) -> bool {
        patterns.iter().any(|pattern| pattern.matches(&self.label.topic))
    }
}

#[derive(Debug, Default)]
pub(super) struct Copied {
    pub(super) messages: u64,
    /// Those that have another number than in the source.
    pub(super) renumbered: u64,
}

pub(super) struct Writer<'a> {
    client: &'a Client,
    target: &'a StreamDetails,
    /// See [`Import::source`].
    source: (u64, u64),
    /// Up to this size, a payload is known to be allowed.
    allowed_bytes: usize,
    /// The source's number of the last step.
    pub(super) position: u64,
    receipts: VecDeque<(u64, Receipt)>,
    pub(super) copied: Copied,
}

impl<'a> Writer<'a> {
    pub(super) async fn open(client: &'a Client, target: &'a StreamDetails, source: (u64, u64)) -> Result<Self> {
        let mut writer = Self {
            client,
            target,
            source,
            allowed_bytes: client.connection().map_or(0, |connection| connection.max_message_bytes),
            position: 0,
            receipts: VecDeque::new(),
            copied: Copied::default(),
        };

        if let Err(error) = execute(client, writer.step(0, None)).await {
            writer.position = error.current_revision().ok_or(error)?;
        }
        Ok(writer)
    }

    fn step(&self, seq: u64, message: Option<(&Message, ImportRole)>) -> Operation {
        Operation::Import(Box::new(Import {
            stream: self.target.config.name.clone(),
            stream_id: self.target.id,
            source: self.source,
            after: self.position,
            seq,
            message: message.map(|(message, role)| Imported {
                label: message.label.clone(),
                time_ms: message.time_ms,
                role,
            }),
        }))
    }

    /// Without a message, only the position moves.
    pub(super) async fn send(&mut self, seq: u64, message: Option<(&Message, ImportRole)>) -> Result<()> {
        let entry = message.map(|(message, _)| message.entry());
        if entry.as_ref().is_some_and(|entry| entry.payload.len() > self.allowed_bytes) {
            // Without this permission, the node would close the connection.
            let status = self.client.manage_store(serde_json::to_vec(&StoreRequest::Status)?).await;
            if let Err(denied @ StreamError::Rejected(Rejection::Denied(_))) = status {
                return Err(denied).context(format!("message {seq} is above the node's limits.max_message_bytes"));
            }
            self.allowed_bytes = usize::MAX;
        }

        let sent = self.client.send_operation(self.step(seq, message), entry).await;
        self.receipts.push_back((seq, sent.with_context(|| format!("message {seq}"))?));
        self.position = seq;
        self.wait_until_open(MAX_OPEN).await
    }

    /// Waits until all that was sent is stored.
    pub(super) async fn flush(&mut self) -> Result<()> {
        self.wait_until_open(0).await
    }

    async fn wait_until_open(&mut self, most: usize) -> Result<()> {
        while self.receipts.len() > most
            && let Some((seq, receipt)) = self.receipts.pop_front()
        {
            let stored = match receipt.await {
                Err(error) if error.current_revision().is_some() => bail!("another import of it is running"),
                stored => stored.with_context(|| format!("stopped at message {seq}"))?,
            };
            if !stored.duplicate {
                self.copied.messages += 1;
                self.copied.renumbered += u64::from(stored.seq != seq);
            }
        }
        Ok(())
    }
}

pub(super) async fn execute(client: &Client, operation: Operation) -> Result<(), StreamError> {
    client.send_operation(operation, None).await?.await.map(drop)
}

pub(super) async fn add_state(client: &Client, target: &StreamDetails, state: ImportedState) -> Result<()> {
    let what = match &state {
        ImportedState::Sources(_) => "its sources".to_owned(),
        ImportedState::Schedule { name, .. } => format!("schedule {name}"),
    };
    let stream = target.config.name.clone();
    execute(client, Operation::ImportState { stream, stream_id: target.id, state: Box::new(state) }).await.context(what)
}

/// `None` at the end of the stream.
pub(super) async fn next_stored(reader: &mut Reader) -> Result<Option<StoredMessage>, StreamError> {
    loop {
        match reader.next().await? {
            ReadEvent::Message(message) => return Ok(Some(message)),
            ReadEvent::CaughtUp => return Ok(None),
            _ => {}
        }
    }
}

pub(super) fn progress_bar(name: &str, last_seq: u64, output: Output) -> Result<ProgressBar> {
    let bar = if output.shows_progress() { ProgressBar::new(last_seq) } else { ProgressBar::hidden() };
    bar.set_style(ProgressStyle::with_template("{msg} {wide_bar} {pos}/{len} {eta}")?);
    bar.set_message(format!("{name}: copying"));
    Ok(bar)
}

pub(super) fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}
