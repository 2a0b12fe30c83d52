//! Flushes on a node that does not know the streams yet.

use sinew_pubsub::{Acknowledge, Leader, Loss, StoredTopics};
use sinew_wire::Features;

use super::{received, service};

#[tokio::test]
async fn a_flush_covers_earlier_messages_once_the_node_knows_their_stream() {
    let service = service();
    let mut client = service.client_with(1, Features::OURS);
    service.hub.set_stored_topics(StoredTopics::new([], Leader::Unknown, true));

    client.publish("a.1", &["stored"]);
    client.publish("b.1", &["live"]);
    client.publisher.barrier(1);
    assert_eq!(received(&client), ["Pong { nonce: 1 }"]);

    let stream = ("a.*".parse().expect("a pattern"), Acknowledge::WhenStored);
    service.hub.set_stored_topics(StoredTopics::new([stream], Leader::Current, false));
    client.publisher.barrier(2);
    assert_eq!(received(&client), ["Storing { nonce: 2 }", "Pong { nonce: 2 }"]);

    service.hub.intake().take().into_iter().for_each(|messages| _ = messages.lose(Loss::Refused, "refused"));
    assert_eq!(received(&client), [r#"NotStored { topic: "a.1", refusal: StoreRefused }"#, "Stored { nonce: 2 }"]);
}

/// The check of the store's leader allows a short doubt, also one that begins long after the node's start.
#[tokio::test(start_paused = true)]
async fn a_doubt_counts_from_its_own_beginning() {
    let service = service();
    let doubt = |is_in_doubt| {
        service.hub.set_stored_topics(StoredTopics::new([], Leader::Unknown, is_in_doubt));
        service.hub.intake().in_doubt_since()
    };

    for _ in 0..2 {
        let began = tokio::time::Instant::now().into_std();
        assert_eq!(doubt(true), Some(began));
        tokio::time::advance(std::time::Duration::from_secs(10)).await;
        assert_eq!(doubt(true), Some(began));
        assert_eq!(doubt(false), None);
    }
}
