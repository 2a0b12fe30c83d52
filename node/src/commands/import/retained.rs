//! Puts retained messages into a data directory.
//!
//! The broker still has the node's ports. So a node without any runs inside this process, and saves the messages.

use std::time::Duration;

use anyhow::Result;
use sinew_client::{Client, PublishError, Reconnect};
use sinew_core::session::REPLY_TO;
use sinew_node::{Node, Settings};
use sinew_wire::Headers;

use super::broker::{Message, Retained};
use crate::output::Output;

/// The most that `limits.max_message_bytes` accepts.
const MAX_MESSAGE_BYTES: u64 = 64 << 20;

/// Leaves in `retained` the messages that are stored.
pub(super) async fn store(retained: &mut Retained, settings: &Settings, output: Output) -> Result<()> {
    let (realm, data_dir, limits) = (settings.realm.clone(), settings.data_dir.clone(), settings.limits.clone());
    let mut config = Settings { realm, data_dir, limits, ..Settings::embedded("import") };
    config.mesh.listen = Some(Vec::new());
    // MQTT has a higher limit than the SDK.
    config.limits.max_message_bytes = (config.limits.queue_memory / 4).min(MAX_MESSAGE_BYTES);
    let node = Node::start_with(config).await?;
    let stored = async {
        let builder = Client::builder().servers(node.client_addresses().iter().map(ToString::to_string));
        let client = builder.realm(&settings.realm).reconnect(Reconnect::never()).connect().await?;
        for message in std::mem::take(&mut retained.messages) {
            match publish(&message, &client).await {
                Ok(()) => retained.messages.push(message),
                Err(error) => retained.skip(&message.topic, error, output),
            }
        }
        Ok(client.close().await?)
    };
    let stored = stored.await;
    node.shutdown().await;
    stored
}

async fn publish(message: &Message, client: &Client) -> Result<(), PublishError> {
    let mut draft = client.message(&message.topic).payload(&message.payload).retain();
    let reply = message.reply.as_ref().map(|reply| (REPLY_TO, reply.as_bytes()));
    for (key, value) in reply.into_iter().chain(Headers::decode(&message.headers).unwrap_or_default()) {
        draft = draft.header(key, value);
    }
    if message.ttl_ms > 0 {
        draft = draft.ttl(Duration::from_millis(message.ttl_ms));
    }
    draft.publish().await
}
