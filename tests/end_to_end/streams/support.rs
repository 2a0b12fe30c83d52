use anyhow::{Context, Result, bail};
use sinew_client::Client;
use sinew_client::streams::{Delivery, ReadEvent, Reader, StoredMessage, StreamConfig, Worker};
use sinew_tests::{Node, PATIENCE, soon};

pub(crate) async fn connect(node: &Node) -> Result<Client> {
    Ok(Client::builder().server(node.url("tls")).stream_timeout(PATIENCE).connect().await?)
}

/// A node with the stream `orders`, and a client of it.
pub(crate) async fn orders() -> Result<(Node, Client)> {
    let node = Node::start(&[]).await?;
    let client = connect(&node).await?;
    client.create_stream(StreamConfig::new("orders", ["orders.>"])).await?;
    Ok((node, client))
}

pub(crate) async fn store(client: &Client, topic: &str, payload: &str) -> Result<u64> {
    Ok(client.message(topic).payload(payload).durable().await?.seq)
}

pub(crate) async fn read(reader: &mut Reader) -> Result<StoredMessage> {
    loop {
        match soon("a stored message", reader.next()).await?? {
            ReadEvent::Message(message) => return Ok(message),
            ReadEvent::CaughtUp | ReadEvent::Stale | ReadEvent::Resumed => {}
            other => bail!("expected a message, got {other:?}"),
        }
    }
}

pub(crate) async fn take(worker: &mut Worker) -> Result<Delivery> {
    soon("a delivery", worker.next()).await?.with_context(|| format!("the worker ended: {:?}", worker.end_reason()))
}
