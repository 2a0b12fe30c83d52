//! A schedule that runs through all events. Its queue has no workers, and so keeps each tick.

use std::time::UNIX_EPOCH;

use sinew_wire::Headers;
use sinew_wire::stream::{
    Fetch, Operation, Rejection, Schedule, StreamConfig, TICK_HEADER, TICKS_HEADER, Timing, job_topic,
};

use super::client::Client;
use crate::serve::StoreClient;

const QUEUE: &str = "ticks";
const INTERVAL_MS: u64 = 1_000;

/// Ticks go back further than this only with the clocks.
const REWIND_MS: u64 = 8_000;

pub(super) async fn create(store: &StoreClient) -> Result<(), Rejection> {
    store.execute(Operation::Create(StreamConfig::queue(QUEUE))).await?;

    let schedule = Some(Box::new(Schedule::new(Timing::Every(INTERVAL_MS), job_topic(QUEUE, None))));
    store.execute(Operation::Schedule { stream: QUEUE.to_owned(), name: "beat".to_owned(), schedule }).await
}

/// Reads all ticks so far, and waits for one more.
pub(in crate::simulation) async fn audit_ticks(client: Client) -> Result<(), Rejection> {
    let store = client.node.store();
    let info = store.find(QUEUE).await?;
    let mut fetch = Fetch {
        stream: info.config.name,
        stream_id: info.id,
        topics: info.config.topics,
        filtered: false,
        from: 1,
        since_ms: 0,
        live_after: info.last_seq,
        current_only: false,
        wait: true,
    };

    let mut last_due = 0;
    let mut next_due = u64::MAX;
    let mut stored = Vec::new();
    while fetch.from <= info.last_seq + 1 {
        let found = store.fetch(&fetch).await?;
        for job in found.messages {
            let headers = Headers::decode(&job.headers).unwrap();
            let text = String::from_utf8_lossy(headers.get(TICK_HEADER).unwrap());
            let due = humantime::parse_rfc3339(&text).unwrap().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
            if (due..due + REWIND_MS).contains(&last_due) {
                client.history().violate(format!("ticks: {text} has fired twice"));
            }

            // Only a clock that was set back makes a tick come earlier than the previous job has said.
            if due > next_due {
                client.history().violate(format!("ticks: some before {text} are missing, and no job has counted them"));
            }
            let ticks = headers.get(TICKS_HEADER).map_or(1, |count| String::from_utf8_lossy(count).parse().unwrap());
            next_due = due + ticks * INTERVAL_MS;

            // A late tick may come just before the next one, but no row of them.
            stored.push(job.run.time_ms);
            if stored.last_chunk::<5>().is_some_and(|row| row.is_sorted() && row[4] - row[0] < INTERVAL_MS) {
                client.history().violate(format!("ticks: those up to {text} were missed, and have all fired"));
            }

            last_due = due;
        }
        fetch.from = found.page.next;
    }
    Ok(())
}
