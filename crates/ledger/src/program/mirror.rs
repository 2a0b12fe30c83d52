//! Copies the entries into an ordinary stream of the operator's realm. An entry's sequence number there is its index.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use sinew_client::Client;
use sinew_client::streams::{ReadEvent, Receipt, Rejection, Start, StreamConfig, StreamError};
use sinew_ledger::Tip;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::directory::{Directory, Shelf};
use crate::links::RETRY;

/// Messages whose receipts are open.
const UNCONFIRMED: usize = 1_000;
/// Without new entries, a removed or changed stream is noticed after this time.
const IDLE_CHECK: Duration = Duration::from_secs(5);
const READ_PATIENCE: Duration = Duration::from_secs(10);

pub(crate) fn stream_of(ledger: &str) -> String {
    format!("ledger-{ledger}")
}

pub(crate) fn entries_of(ledger: &str) -> String {
    format!("ledger.{ledger}.entries")
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Copied {
    pub(crate) entries: u64,
    pub(crate) problem: Option<String>,
}

pub(crate) struct Mirror {
    pub(crate) home: Client,
    pub(crate) directory: Directory,
    /// The end of what is stored in the directory.
    pub(crate) tip: watch::Receiver<Tip>,
    pub(crate) copied: watch::Sender<Copied>,
}

impl Mirror {
    pub(crate) async fn run(mut self) {
        while let Err(problem) = self.copy().await {
            self.copied.send_modify(|copied| copied.problem = Some(format!("{problem:#}")));
            sleep(RETRY).await;
        }
    }

    /// The last index in the stream, which is created if it is missing.
    async fn find_end(&self, shelf: &mut Shelf) -> Result<u64> {
        let ledger = self.directory.roster.name();
        let (name, topic) = (stream_of(ledger), entries_of(ledger));
        let info = match self.home.stream(&name).info().await {
            Err(StreamError::Rejected(Rejection::NoLog | Rejection::NoSuchStream(_))) => {
                self.home.create_stream(StreamConfig::new(&name, [topic])).await?;
                return Ok(0);
            }
            info => info?,
        };
        let (last, tip) = (info.last_seq, self.tip.borrow().clone());
        ensure!(
            last <= tip.entries,
            "{name} has {last} messages, but this operator has only {} entries: unless it is catching up, remove the stream",
            tip.entries
        );
        if info.messages > 0 {
            let mut reader = self.home.stream(&name).read(Start::Seq(last)).await?;
            if let ReadEvent::Message(found) = timeout(READ_PATIENCE, reader.next()).await?? {
                let decided = shelf.holding(last, &tip)?;
                let is_ours = found.id() == Some(last.to_string().as_bytes())
                    && decided
                        .batch
                        .entries()
                        .any(|(index, _, entry)| index == last && entry.payload == found.payload());
                ensure!(
                    is_ours,
                    "message {last} of {name} is not entry {last}: remove the stream, and it is filled again"
                );
            }
        }
        Ok(last)
    }

    /// Returns `Ok` when the operator has ended.
    async fn copy(&mut self) -> Result<()> {
        let mut shelf = self.directory.shelf()?;
        let mut sent = self.find_end(&mut shelf).await?;
        self.copied.send_replace(Copied { entries: sent, problem: None });
        let (roster, mut open) = (&self.directory.roster, VecDeque::<(u64, Receipt)>::new());
        let publisher = self.home.publisher(entries_of(roster.name()))?;
        loop {
            let tip = self.tip.borrow_and_update().clone();
            if sent < tip.entries && open.len() < UNCONFIRMED {
                let decided = shelf.holding(sent + 1, &tip)?;
                let rest: Vec<_> = decided.batch.entries().filter(|(index, ..)| *index > sent).collect();
                for (index, origin, entry) in rest {
                    // The id keeps out a write of the last process that is still on its way.
                    let message = publisher.message().id(index.to_string()).header("operator", roster.name_of(origin));
                    open.push_back((index, message.payload(&entry.payload).send_durable().await?));
                    sent = index;
                }
            } else if let Some((index, receipt)) = open.pop_front() {
                let seq = receipt.await?.seq;
                ensure!(seq == index, "entry {index} became message {seq} of the stream");
                self.copied.send_modify(|copied| copied.entries = index);
            } else {
                match timeout(IDLE_CHECK, self.tip.changed()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(_ended)) => return Ok(()),
                    Err(_idle) => sent = self.find_end(&mut shelf).await?,
                }
            }
        }
    }
}
