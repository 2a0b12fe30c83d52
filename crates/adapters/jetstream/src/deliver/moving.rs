//! Moves a reader into the log when its node drains.
//!
//! A client that reconnects only subscribes or pulls again, and the node can't know where. A consumer in the log is found
//! by every node, and by this one after its restart. It goes on with the reader's next message and number.

use std::sync::Arc;
use std::time::Duration;

use sinew_wire::stream::{Operation, Rejection, Start, StreamDetails, StreamLimit};
use tokio::time::timeout;
use tracing::warn;

use super::consumers::Consumers;
use super::reader::Reader;
use crate::log::Log;
use crate::port::Port;

/// The client gets no messages meanwhile, and a node without a leader must still stop.
const MOVE_TIME: Duration = Duration::from_secs(3);

/// How long the consumer waits for its client.
const RECONNECT_TIME: Duration = Duration::from_secs(30);

/// Moved readers leave about this many of a stream's consumers to others.
const SPARE_CONSUMERS: usize = 100;

/// Fails if the log should take no further consumer that could be a reader.
pub(crate) const fn check_room(stream: &StreamDetails) -> Result<(), Rejection> {
    let limit = StreamLimit::Consumers;
    let allowed = limit.allowed() - SPARE_CONSUMERS;
    if stream.consumers as usize >= allowed {
        return Err(Rejection::Limit { limit, allowed: allowed as u64 });
    }
    Ok(())
}

/// Returns when the reader has left this node.
pub(crate) async fn move_reader(port: Arc<Port>, consumers: Arc<Consumers>, reader: Arc<Reader>) {
    let Some(next) = reader.freeze() else { return reader.removed.cancelled().await };

    let moving = async {
        let _turn = consumers.moves.acquire().await;
        define(&port.log, &reader, next).await
    };
    let moved =
        timeout(MOVE_TIME, moving).await.unwrap_or_else(|_| Err(Rejection::Unavailable("no answer".to_owned())));
    if let Err(reason) = moved {
        warn!(stream = reader.stream, consumer = reader.name, %reason, "a consumer ends with this node");
    }

    consumers.remove_reader(&reader);
}

async fn define(log: &Log, reader: &Reader, next: u64) -> Result<(), Rejection> {
    let stream = log.stream(&reader.stream).await?;
    if stream.id != reader.stream_id {
        return Err(Rejection::NoSuchStream(reader.stream.clone()));
    }
    check_room(&stream)?;

    let config = reader.config().awaiting_client(RECONNECT_TIME, reader.position().delivered.delivery);
    let definition = Box::new(config.definition(Start::Seq(next)));
    log.store.execute(Operation::DefineConsumer(config.reference(&stream), definition)).await
}
