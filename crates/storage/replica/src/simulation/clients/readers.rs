//! Readers of the streams.

use sinew_wire::stream::{Fetch, Rejection};

use super::client::Client;

/// Reads some of what is known of each stream, and what is new.
pub(super) async fn follow(client: &Client) -> Result<(), Rejection> {
    read(client, client.dice.pick(&[0, 5, 50])).await?;
    client.succeed();
    Ok(())
}

pub(in crate::simulation) async fn read_everything(client: Client) -> Result<(), Rejection> {
    read(&client, u64::MAX).await
}

/// Starts `back` messages before the last one that any reader has got.
async fn read(client: &Client, back: u64) -> Result<(), Rejection> {
    let store = client.node.store();
    let streams = client.history().streams.len();

    for stream in 0..streams {
        let known = client.history().streams[stream].len() as u64;
        let info = match store.find(&format!("s{stream}")).await {
            Err(gone @ (Rejection::NoSuchStream(_) | Rejection::NoLog)) => {
                client.history().violate(format!("readers: n{} says of stream {stream}: {gone}", client.node.machine));
                return Ok(());
            }
            info => info?,
        };
        if info.last_seq < known && !info.is_stale {
            client.history().violate(format!("readers: stream {stream} had {known} messages: {info:?}"));
        }

        let mut fetch = Fetch {
            stream: info.config.name,
            stream_id: info.id,
            topics: info.config.topics,
            filtered: false,
            from: known.saturating_sub(back) + 1,
            since_ms: 0,
            live_after: info.last_seq,
            current_only: false,
            wait: true,
        };
        while fetch.from <= info.last_seq {
            for message in store.fetch(&fetch).await?.messages {
                assert_eq!(message.seq, fetch.from, "readers: stream {stream} has a gap");
                let number = client.number_in(&message.payload) as usize;
                client.history().read(stream, message.seq, number);
                fetch.from += 1;
            }
        }
    }
    Ok(())
}
