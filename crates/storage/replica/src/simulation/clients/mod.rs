//! The clients. Every node has one of each kind, which uses the store as the node's adapter for its protocol does.

mod bank;
mod client;
mod jobs;
mod keys;
mod publishers;
mod readers;
mod roaming;
mod ticks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use sinew_wire::stream::{Operation, Rejection, StreamConfig};

pub(super) use self::client::{Client, Shared};
pub(super) use self::readers::read_everything;
pub(super) use self::ticks::audit_ticks;
use super::node::Node;

/// One connection of a client. Another follows when it ends.
type Session = fn(&Client) -> BoxFuture<'_, Result<(), Rejection>>;

pub(super) const KINDS: [(&str, Session); 11] = [
    ("mqtt", |client| Box::pin(publishers::mqtt(client))),
    ("nats", |client| Box::pin(publishers::nats(client))),
    ("jetstream", |client| Box::pin(publishers::jetstream(client))),
    ("http", |client| Box::pin(publishers::http(client))),
    ("sdk", |client| Box::pin(roaming::visit(client))),
    ("reader", |client| Box::pin(readers::follow(client))),
    ("keys", |client| Box::pin(keys::update(client))),
    ("payer", |client| Box::pin(bank::order(client))),
    ("teller", |client| Box::pin(bank::work(client))),
    ("producer", |client| Box::pin(jobs::produce(client))),
    ("worker", |client| Box::pin(jobs::work(client))),
];

/// On ordinary days the clients wait until the node is ready, as behind a balancer. Later they come as soon as they can.
pub(super) fn start(node: &Arc<Node>, shared: &Arc<Shared>) {
    for (kind, session) in KINDS {
        let client = Client::new(kind, Arc::clone(node), Arc::clone(shared));
        node.clients.spawn(async move {
            client.node.streams.opened().await;
            while client.history().is_ordinary && client.node.readiness().is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }

            loop {
                if let Err(cause) = session(&client).await {
                    client.fail(cause);
                }
                if !client.pause().await {
                    return;
                }
            }
        });
    }
}

/// Creates the log, the buckets and the queues.
pub(super) async fn create_store(node: Arc<Node>, replicas: u8) -> Result<(), Rejection> {
    let store = node.store().within(Duration::from_secs(20));
    store.prepare(keys::BUCKET, replicas).await?;
    ticks::create(&store).await?;
    store.execute(Operation::Create(StreamConfig::bucket(keys::BUCKET))).await?;
    bank::create(&store).await?;
    jobs::create(&store, jobs::QUEUE).await
}

/// Creates one more stream, on which all clients publish from then on.
pub(super) async fn create_stream(node: Arc<Node>, shared: Arc<Shared>) -> Result<(), Rejection> {
    let stream = shared.history.lock().streams.len();
    let mut config = StreamConfig::new(format!("s{stream}"), [format!("s{stream}.>")]);
    config.dedup = client::DEDUP;

    node.store().execute(Operation::Create(config)).await?;
    shared.history.lock().streams.push(BTreeMap::new());
    Ok(())
}
