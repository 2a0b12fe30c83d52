//! Checks what readers got against what publishers were promised.

use std::collections::HashMap;

use anyhow::{Result, bail, ensure};

/// What a client learned about one write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It was acknowledged with this sequence number or revision.
    Stored(u64),
    /// It was reported as not stored.
    Failed,
    /// It may or may not be stored.
    Unknown,
}

/// A message as a reader got it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Received {
    /// Its sequence number in the stream.
    pub seq: u64,
    /// The index of its publisher.
    pub publisher: usize,
    /// Its index among that publisher's messages.
    pub number: usize,
}

/// Checks that no acknowledged message is lost, repeated or reordered, and that all readers agree. `published` has the
/// outcomes of each publisher in order, and each reader has read the whole stream.
pub fn check_messages(published: &[Vec<Outcome>], readers: &[Vec<Received>]) -> Result<()> {
    let Some(stream) = readers.first() else { bail!("nobody has read the stream") };
    let mut last_numbers = HashMap::new();
    for (expected_seq, message) in (1..).zip(stream) {
        ensure!(message.seq == expected_seq, "gap: {message:?} came in place of {expected_seq}");
        match published.get(message.publisher).and_then(|outcomes| outcomes.get(message.number)) {
            None => bail!("{message:?} was never published"),
            Some(Outcome::Failed) => bail!("{message:?} was reported as not stored"),
            Some(_) => {}
        }
        let last = last_numbers.insert(message.publisher, message.number);
        ensure!(last < Some(message.number), "{message:?} is repeated or reordered: it follows {last:?}");
    }
    for (publisher, outcomes) in published.iter().enumerate() {
        for (number, outcome) in outcomes.iter().enumerate() {
            if let Outcome::Stored(seq) = *outcome {
                let (promised, found) =
                    (Received { seq, publisher, number }, stream.get((seq as usize).wrapping_sub(1)));
                ensure!(found == Some(&promised), "lost: {promised:?} was acknowledged, but the stream has {found:?}");
            }
        }
    }
    for (reader, other) in readers.iter().enumerate() {
        let common = stream.iter().zip(other).take_while(|(a, b)| a == b).count();
        ensure!(other == stream, "readers 0 and {reader} disagree after {common} messages");
    }
    Ok(())
}
