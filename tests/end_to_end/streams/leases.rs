//! What a worker has fetched, and the program has not seen.

use std::time::Duration;

use anyhow::Result;
use futures::future::try_join_all;
use sinew_client::Client;
use sinew_client::streams::{Consumer, DEAD_LETTERS, Start, Worker};
use sinew_tests::soon;

use super::support::{orders, read, take};

/// No lease ends by itself.
async fn filled(client: &Client, jobs: u64) -> Result<Consumer> {
    let queue = client.queue("jobs").await?;
    try_join_all((0..jobs).map(|_| queue.push("x").into_future())).await?;
    Ok(queue.consumer().ack_wait(Duration::from_secs(3_600)))
}

/// Returns the numbers of the jobs, each of which must be on its first attempt.
async fn finish(worker: &mut Worker, jobs: usize) -> Result<Vec<u64>> {
    let mut seqs = Vec::new();
    for _ in 0..jobs {
        let job = take(worker).await?;
        assert_eq!(job.deliveries(), 1, "{job:?}");
        seqs.push(job.seq());
        job.ack();
    }
    Ok(seqs)
}

#[tokio::test]
async fn the_unread_jobs_of_a_busy_worker_go_to_a_free_one() -> Result<()> {
    let (_node, client) = orders().await?;
    let consumer = filled(&client, 60).await?;
    let mut busy = consumer.clone().messages().await?;
    finish(&mut busy, 29).await?;
    let long = take(&mut busy).await?;

    finish(&mut consumer.messages().await?, 30).await?;
    long.release().await?;
    assert_eq!(finish(&mut busy, 1).await?, [30]);
    Ok(())
}

#[tokio::test]
async fn a_worker_that_pauses_keeps_its_order() -> Result<()> {
    let (_node, client) = orders().await?;
    let consumer = filled(&client, 120).await?;
    let mut worker = consumer.clone().messages().await?;
    let mut seqs = finish(&mut worker, 30).await?;

    // This stops the client's tasks too, as if the process were suspended.
    std::thread::sleep(Duration::from_millis(300));
    seqs.extend(finish(&mut worker, 90).await?);
    assert_eq!(seqs, Vec::from_iter(1..=120));
    Ok(())
}

#[tokio::test]
async fn the_open_pull_of_a_dropped_worker_keeps_no_job() -> Result<()> {
    let (_node, client) = orders().await?;
    let consumer = filled(&client, 1).await?;
    let mut ending = consumer.clone().messages().await?;
    let _running = take(&mut ending).await?;
    assert!(tokio::time::timeout(Duration::from_millis(50), ending.next()).await.is_err());
    drop(ending);

    filled(&client, 1).await.map(drop)?;
    assert_eq!(finish(&mut consumer.messages().await?, 1).await?, [2]);
    Ok(())
}

#[tokio::test]
async fn a_failure_keeps_its_reason_until_the_job_is_requeued() -> Result<()> {
    let (_node, client) = orders().await?;
    let queue = client.queue("jobs").await?;
    queue.push("x").key("ann@example.org").header("own", "1").await?;
    let mut worker = queue.messages().await?;

    take(&mut worker).await?.fail("disk full", None).await?;
    assert_eq!(queue.consumer().jobs(None, 9).await?[0].error.as_deref(), Some("disk full"));

    take(&mut worker).await?.reject("no image").await?;
    let letter = read(&mut client.stream(DEAD_LETTERS).read(Start::First).await?).await?;
    assert_eq!((letter.key(), letter.attempts(), letter.error()), (Some("ann@example.org"), Some(2), Some("no image")));

    soon("the requeue", client.dead_letters("jobs").requeue()).await??;
    let again = take(&mut worker).await?;
    assert_eq!(Vec::from_iter(again.headers()), [("own", &b"1"[..])]);
    Ok(())
}
