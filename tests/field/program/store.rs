//! Stored messages. Each program declares the same stream, and meanwhile publishes to it.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail};
use futures::FutureExt;
use futures::future::BoxFuture;
use sinew_client::Client;
use sinew_client::streams::{ReadEvent, Replicas, Start, StreamConfig, StreamError};
use tokio::time::sleep;

use super::{Program, decode, encode, pause_before};
use crate::kernel::clock::now;
use crate::log::note;
use crate::rules::disturbance;
use crate::rules::store::{record_creation, record_message};
use crate::truth::{Level, Phase, truth};

const STREAM: &str = "stored";
const PAUSE: Duration = Duration::from_secs(2);

impl Program {
    /// Tries until the stream exists.
    pub(super) async fn declare_stream(self, from: Duration) -> Result<()> {
        sleep(from.saturating_sub(now())).await;

        // A node that knows of no other node rightly creates a store of its own.
        while !truth().plan.names_another_node(self.host) && truth().runs[self.run].peers.is_empty() {
            sleep(PAUSE).await;
        }

        while let Err(error) = self.create_stream().await {
            note(format_args!("the stream is not created: {error}"));
            sleep(PAUSE).await;
        }

        record_creation(&mut truth(), self.run);
        Ok(())
    }

    async fn create_stream(&self) -> Result<(), StreamError> {
        let replicas = if truth().plan.replicas().count() >= 3 { 3 } else { 1 };
        self.client.replicate(STREAM, Replicas::at_least(replicas)).await?;
        self.client.create_stream(StreamConfig::new(STREAM, ["stored.>"])).await
    }

    pub(super) async fn publish_stored(self) -> Result<()> {
        // The subscriber of an earlier run may count as unreachable, and would make the reports incomplete.
        let topic = format!("stored.{}", self.run);

        // Without a subscriber, the reports of a node that is alone would be incomplete for that reason already.
        let mut subscription = self.client.subscribe(&topic).await?;
        let publishing = async {
            loop {
                // A flush waits only for the topics that the node knows to be stored.
                if self.store(&topic, Level::Acked).await {
                    self.store(&topic, Level::Flushed).await;
                }
                self.store(&topic, Level::Durable).await;

                if !pause_before(Phase::Ending, PAUSE).await {
                    return Ok(());
                }
            }
        };

        tokio::select! {
            ended = publishing => ended,
            () = async { while subscription.next().await.is_some() {} } => bail!("a subscription has ended"),
        }
    }

    /// Returns whether the message must be stored now.
    async fn store(&self, topic: &str, level: Level) -> bool {
        let number = record_message(&mut truth(), self.run, level);
        let outcome = self.send(topic, number, level).await;

        let mut truth = truth();
        let message = &mut truth.stream.messages[number];
        message.is_acknowledged = outcome.is_ok();
        let message = *message;

        if let Err(error) = outcome {
            note(format_args!("message {number} is not acknowledged: {error}"));
            if truth.stream.created.is_some_and(|created| created < message.sent) {
                disturbance(&truth, self.run, || format!("\"{error}\" for a message at the level {level:?}"));
            }
        } else if level == Level::Durable {
            truth.runs[self.run].last_stored = Some(message.sent);
        }
        message.is_owed()
    }

    async fn send(&self, topic: &str, number: usize, level: Level) -> Result<()> {
        let message = self.client.message(topic).payload(encode(&[number as u64]));

        match level {
            Level::Acked => {
                let report = message.acked(Duration::from_secs(5)).await?;
                anyhow::ensure!(report.is_complete(), "{report:?}");
            }
            Level::Flushed => {
                message.publish().await?;
                self.client.flush().await?;
            }
            Level::Durable => _ = message.durable().await?,
        }
        Ok(())
    }
}

/// Records what the stream holds.
pub(crate) fn read_stream(client: Client) -> BoxFuture<'static, ()> {
    async move {
        let numbers = numbers_in_stream(&client).await;
        truth().stream.read = Some(numbers.map_err(|error| error.to_string()));
    }
    .boxed()
}

async fn numbers_in_stream(client: &Client) -> Result<BTreeSet<usize>, StreamError> {
    let mut reader = client.stream(STREAM).read_current(Start::First).await?;
    let mut numbers = BTreeSet::new();

    loop {
        match reader.next().await? {
            ReadEvent::Message(message) => _ = numbers.insert(decode::<1>(message.payload())[0] as usize),
            ReadEvent::CaughtUp => return Ok(numbers),
            _ => {}
        }
    }
}
