//! Waits for durable messages to be stored, and prints the result.

use std::pin::pin;

use futures::{Stream, StreamExt, stream};
use serde::Serialize;
use sinew_client::streams::{Receipt, Rejection, Stored, StreamError};

use crate::commands::hints;
use crate::exit::{Code, failure};
use crate::output::Output;

/// Messages that may await their result at once.
const IN_FLIGHT: usize = 4_096;

#[derive(Debug, Default, Serialize)]
struct Totals {
    stored: u64,
    duplicates: u64,
    unknown: u64,
    first_seq: Option<u64>,
    /// The sequence number of the last message.
    seq: Option<u64>,
    disks: u8,
    replicas: u8,
}

impl Totals {
    fn add(&mut self, stored: Stored) {
        *if stored.duplicate { &mut self.duplicates } else { &mut self.stored } += 1;
        self.first_seq.get_or_insert(stored.seq);
        (self.seq, self.disks, self.replicas) = (Some(stored.seq), stored.disks, stored.replicas);
    }

    fn words(&self) -> String {
        let Self { stored, duplicates, unknown, disks, replicas, .. } = *self;
        let disks = if replicas == 1 { "1 disk".to_owned() } else { format!("{disks} of {replicas} disks") };
        let mut words = match (self.seq, stored, duplicates + unknown) {
            (Some(seq), 1, 0) => format!("stored as {seq} on {disks}"),
            (Some(seq), 0, 1) => return format!("a message with this id is already stored as {seq}"),
            (Some(seq), 1.., _) => format!("stored {stored} messages on {disks}, the last as {seq}"),
            _ => "no message was confirmed as stored".to_owned(),
        };
        for (count, what) in [(duplicates, "already stored with the same id"), (unknown, "unknown")] {
            if count > 0 {
                words.push_str(&format!("; {count} {what}"));
            }
        }
        words
    }
}

/// Awaits all receipts. After the first failure it sends nothing more, but still counts the messages under way.
/// `subject` is the name and value of the result's first field.
pub(crate) async fn report(
    receipts: impl Stream<Item = anyhow::Result<Receipt>>,
    (field, subject): (&str, &str),
    output: Output,
) -> anyhow::Result<()> {
    let (receipts, sending) = stream::abortable(receipts);
    let receipts = receipts.inspect(|receipt| {
        if receipt.is_err() {
            sending.abort();
        }
    });
    let mut results = pin!(receipts.map(async |receipt| anyhow::Ok(receipt?.await?)).buffered(IN_FLIGHT));
    let (mut totals, mut failed) = (Totals::default(), None);
    while let Some(result) = results.next().await {
        match result {
            Ok(stored) => totals.add(stored),
            Err(error) => {
                totals.unknown += u64::from(matches!(error.downcast_ref(), Some(StreamError::Unknown(_))));
                failed.get_or_insert(error);
                sending.abort();
            }
        }
    }
    if failed.is_none() || totals.seq.is_some() || totals.unknown > 0 {
        let mut json = serde_json::to_value(&totals)?;
        json[field] = subject.into();
        output.result(&json, format_args!("{subject}: {}", totals.words()))?;
    }
    failed.map_or(Ok(()), |error| match error.downcast_ref() {
        Some(StreamError::Rejected(Rejection::NoLog)) => Err(no_stream(subject)),
        Some(StreamError::Rejected(Rejection::NoStreamFor(topic))) => Err(no_stream(topic)),
        _ => Err(error),
    })
}

pub(crate) fn no_stream(pattern: &str) -> anyhow::Error {
    if let Some(hint) = hints::of_levels(pattern) {
        return failure(Code::NobodyThere, format!("no stream stores {hint}"));
    }

    let advice = match sinew_topic::is_reserved(pattern) {
        true => "see `sinew stream ls`".to_owned(),
        false => format!("create one with `sinew stream create NAME --topics '{pattern}'`"),
    };
    failure(Code::NobodyThere, format!("no stream stores {pattern}: {advice}"))
}
