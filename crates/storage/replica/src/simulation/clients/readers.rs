//! Readers of the streams.

use sinew_wire::stream::{Fetch, Rejection};

use super::client::Client;

/// A forced recovery skips at least this many sequence numbers. Any other gap is a fault.
const LEAST_SKIP: u64 = 1_000_000_000;

/// Reads some of what is known of each stream, and what is new.
pub(super) async fn follow(client: &Client) -> Result<(), Rejection> {
    read(client, client.dice.pick(&[0, 5, 50])).await?;
    client.succeed();
    Ok(())
}

pub(in crate::simulation) async fn read_everything(client: Client) -> Result<(), Rejection> {
    read(&client, usize::MAX).await
}

/// Starts `back` messages before the last one that any reader has got.
async fn read(client: &Client, back: usize) -> Result<(), Rejection> {
    let store = client.node.store();
    let streams = client.history().streams.len();

    for stream in 0..streams {
        let before = |count| client.history().streams[stream].keys().nth_back(count).copied().unwrap_or(0);
        let (known, mut last) = (before(0), before(back));
        let info = match store.find(&format!("s{stream}")).await {
            Err(gone @ (Rejection::NoSuchStream(_) | Rejection::NoLog)) => {
                client.history().violate(format!("readers: n{} says of stream {stream}: {gone}", client.node.machine));
                return Ok(());
            }
            info => info?,
        };
        if info.last_seq < known && !info.is_stale {
            client.history().violate(format!("readers: stream {stream} had reached {known}: {info:?}"));
        }

        let mut fetch = Fetch {
            stream: info.config.name,
            stream_id: info.id,
            topics: info.config.topics,
            filtered: false,
            from: last + 1,
            since_ms: 0,
            live_after: info.last_seq,
            current_only: false,
            wait: true,
        };
        while fetch.from <= info.last_seq {
            let found = store.fetch(&fetch).await?;
            for message in found.messages {
                assert!(
                    message.seq == last + 1 || message.seq > last + LEAST_SKIP,
                    "readers: stream {stream} has a gap"
                );
                let number = client.number_in(&message.payload) as usize;
                client.history().read(stream, message.seq, number);
                last = message.seq;
            }
            fetch.from = found.page.next;
        }
    }
    Ok(())
}
