//! The producers and workers of a queue.

use std::time::Duration;

use sinew_wire::stream::{ConsumerRef, Operation, Pull, QUEUE_CONSUMER, Rejection, Start, StreamConfig, Verdict};
use tokio::time::sleep;

use super::client::{Client, DEDUP};
use crate::serve::StoreClient;

pub(super) const QUEUE: &str = "jobs";
pub(super) const ACK_WAIT: Duration = Duration::from_secs(8);

pub(super) async fn create(store: &StoreClient, queue: &str) -> Result<(), Rejection> {
    let mut config = StreamConfig::queue(queue);
    config.dedup = DEDUP;
    store.execute(Operation::Create(config)).await?;

    let consume = Operation::Consume {
        consumer: consumer(store, queue).await?,
        filtered: false,
        start: Start::First,
        ack_wait: Some(ACK_WAIT),
        max_deliveries: None,
    };
    store.execute(consume).await
}

pub(super) async fn consumer(store: &StoreClient, queue: &str) -> Result<ConsumerRef, Rejection> {
    let info = store.find(queue).await?;
    let name = QUEUE_CONSUMER.to_owned();
    Ok(ConsumerRef { stream: info.config.name, stream_id: info.id, name, topics: info.config.topics })
}

pub(super) async fn produce(client: &Client) -> Result<(), Rejection> {
    client.append(client.message_on(format!("$queue.{QUEUE}.job"), client.dice.any())).await;
    Ok(())
}

pub(super) async fn work(client: &Client) -> Result<(), Rejection> {
    let store = client.node.store();
    let worker = client.dice.any();
    let mut pull = Pull { consumer: consumer(&store, QUEUE).await?, worker, number: 0, max: client.dice.pick(&[1, 8]) };

    loop {
        pull.number += 1;
        let finished = client.history().finished_jobs();
        let Some(found) = client.node.closing.run_until_cancelled(store.pull(&pull)).await else {
            return store.execute(Operation::Release { consumer: pull.consumer, worker, failed: false }).await;
        };

        let jobs: Vec<_> =
            found?.messages.iter().map(|job| (client.number_in(&job.payload) as usize, job.seq)).collect();
        jobs.iter().for_each(|(number, seq)| client.history().begin_job(*number, *seq, finished));
        sleep(client.dice.millis(1..200)).await;
        if jobs.is_empty() {
            continue;
        }

        let ranges = jobs.iter().map(|(_, seq)| (*seq, *seq)).collect();
        store
            .execute(Operation::Ack { consumer: pull.consumer.clone(), worker, verdict: Verdict::Done, ranges })
            .await?;
        jobs.iter().for_each(|(number, _)| client.history().finish_job(*number));
        client.succeed();
    }
}
