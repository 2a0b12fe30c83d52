//! Payloads above 1 MiB.

use sinew_observe::DropReason;
use sinew_wire::{Features, MAX_PAYLOAD};

use super::*;

fn lengths(client: &Client) -> Vec<String> {
    let shorten = |text: String| if text.len() > 100 { format!("{} bytes", text.len()) } else { text };
    received(client).into_iter().map(shorten).collect()
}

#[tokio::test]
async fn a_client_that_accepts_no_large_payload_is_told_that_it_missed_one() {
    let service = service();
    let (old, new) = (service.client(2), service.client_with(3, Features::LARGE_PAYLOADS));
    for client in [&old, &new] {
        client.subscribe_with(1, "a", |spec| spec.window = u64::MAX);
    }
    service.client(1).publish("a", &["1", &"x".repeat(MAX_PAYLOAD), &"x".repeat(MAX_PAYLOAD + 1), "2"]);
    assert_eq!(lengths(&old), ["1", "1048576 bytes", "missed 1", "2"]);
    assert_eq!(lengths(&new), ["1", "1048576 bytes", "1048577 bytes", "2"]);
    assert_eq!(service.dropped(DropReason::PayloadTooLarge), 1);
}

#[tokio::test]
async fn a_queue_holds_a_few_large_messages_and_then_returns_to_its_limit() {
    let service = Service::start(PubSubConfig { max_queue_bytes: 100, ..PubSubConfig::default() });
    let (mut publisher, reader) = (service.client(1), service.client_with(2, Features::LARGE_PAYLOADS));
    reader.subscribe_with(1, "a", |spec| spec.window = u64::MAX);
    let large = "x".repeat(1_500_000);
    for payload in [&large, &large, &large, &large, "small"] {
        publisher.publish("a", &[payload]);
    }
    assert_eq!(lengths(&reader), ["missed 1", "1500000 bytes", "1500000 bytes", "1500000 bytes", "small"]);
    publisher.publish("a", &[&"x".repeat(101)]);
    assert_eq!(lengths(&reader), ["missed 1"]);
}
