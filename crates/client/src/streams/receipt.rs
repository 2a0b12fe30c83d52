//! The results of writes.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use sinew_wire::stream::Rejection;

use super::error::{StreamError, Ticket, UnknownOutcome};

/// A message is on the synced disks of a majority of the replicas.
///
/// ```no_run
/// # use sinew_client::{Client, streams::StreamError};
/// # async fn example(client: Client) -> Result<(), StreamError> {
/// let stored = client.message("orders.new").payload("tea").id("order-7").durable().await?;
/// if stored.duplicate {
///     println!("it was already stored as {}", stored.seq);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stored {
    /// Its sequence number in its stream. In a bucket, this is the key's revision.
    pub seq: u64,
    /// At least this many replicas have it.
    pub disks: u8,
    /// The number of voting replicas.
    pub replicas: u8,
    /// A message with the same id was stored earlier, and `seq` is that of the original.
    pub duplicate: bool,
}

/// A future that resolves when a message is stored. Dropping it does not recall the message.
///
/// ```no_run
/// # use sinew_client::{Client, streams::StreamError};
/// # async fn example(client: Client) -> Result<(), StreamError> {
/// // Sending all before waiting lets them share writes to the disk.
/// let orders = client.publisher("orders.new")?;
/// let mut receipts = Vec::new();
/// for order in ["tea", "milk", "bread"] {
///     receipts.push(orders.send_durable(order).await?);
/// }
///
/// for receipt in receipts {
///     println!("stored as {}", receipt.await?.seq);
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "only the receipt reports whether the message was stored"]
pub struct Receipt {
    pub(super) ticket: Ticket,
    /// The message's position in its run.
    pub(super) position: u32,
}

impl Future for Receipt {
    type Output = Result<Stored, StreamError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Poll::Ready(match ready!(self.ticket.poll_unpin(cx)).unwrap_or(Err(StreamError::Closed)) {
            Ok(run) if self.position >= run.messages => Err(Rejection::Full("the stream".to_owned()).into()),
            Ok(run) => Ok(Stored {
                seq: run.first_seq.saturating_add(self.position.into()),
                disks: run.voters / 2 + 1,
                replicas: run.voters,
                duplicate: run.duplicate,
            }),
            Err(StreamError::Unknown(mut unknown)) => {
                unknown.position = self.position;
                Err(StreamError::Unknown(unknown))
            }
            Err(error) => Err(error),
        })
    }
}

/// Reports when an acknowledgement is stored. Awaiting it is optional. In an outage it fails with
/// [`StreamError::Unknown`], and the client goes on sending it.
///
/// ```no_run
/// # use sinew_client::streams::{Delivery, StreamError};
/// # async fn example(first: Delivery, second: Delivery) -> Result<(), StreamError> {
/// first.ack(); // is sent in the background
/// second.ack().await?; // waits until it is stored
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Confirmation(pub(super) Receipt);

impl IntoFuture for Confirmation {
    type Output = Result<(), StreamError>;
    type IntoFuture = futures::future::BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.0.map(|result| result.map(drop)))
    }
}

impl UnknownOutcome {
    /// Waits for the outcome of the write, which the client keeps sending for 30 minutes. Unlike publishing again, this
    /// cannot store the message twice. Cancel safe, so you can wrap it in a timeout.
    ///
    /// # Errors
    /// The write was rejected; or [`StreamError::Unknown`] again, if the client has stopped sending it.
    pub async fn retry(&self) -> Result<Stored, StreamError> {
        match self.later.clone() {
            Some(ticket) => Receipt { ticket, position: self.position }.await,
            None => Err(StreamError::Unknown(self.clone())),
        }
    }
}

debug_fields!(Receipt, position);
