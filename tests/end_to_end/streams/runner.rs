//! What only Rust programs see of the runner and the lock. `python/tests` covers the rest.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use sinew_client::streams::{Attempt, JobError};
use sinew_tests::soon;
use tokio::sync::Barrier;

use super::support::orders;

async fn fail(job: Attempt) -> Result<(), JobError> {
    assert!(job.seq() > 1, "the first job");
    Err(anyhow::anyhow!("no route").context("cannot send").into())
}

#[tokio::test]
async fn a_panic_and_the_causes_of_an_error_are_stored() -> Result<()> {
    let (_node, client) = orders().await?;
    let queue = client.queue("jobs").await?;
    queue.push("a").await?;
    queue.push("b").await?;

    let runner = queue.messages().await?.runner().backoff([Duration::from_secs(3_600)]).max_jobs(2);
    soon("both attempts", tokio::spawn(runner.run_until(std::future::pending(), fail))).await???;

    let errors: Vec<_> = queue.consumer().jobs(None, 10).await?.into_iter().filter_map(|job| job.error).collect();
    assert_eq!(errors, ["the handler has panicked: the first job", "cannot send: no route"]);
    Ok(())
}

#[tokio::test]
async fn a_stopped_runner_finishes_its_jobs_and_begins_no_other() -> Result<()> {
    let (_node, client) = orders().await?;
    let queue = client.queue("jobs").await?;
    for _ in 0..5 {
        queue.push("a").await?;
    }

    let all_run = Arc::new(Barrier::new(4));
    let stop = Arc::clone(&all_run);
    let stop = async move {
        stop.wait().await;
    };
    let running = queue.messages().await?.runner().concurrency(3).run_until(stop, move |_| {
        let all_run = Arc::clone(&all_run);
        async move {
            all_run.wait().await;
            Ok(())
        }
    });
    soon("the runner's end", running).await??;

    assert_eq!(client.stream("jobs").info().await?.messages, 2);
    Ok(())
}

#[tokio::test]
async fn a_dropped_lock_and_a_cancelled_wait_leave_it_free() -> Result<()> {
    let (_node, client) = orders().await?;
    let locking = || client.lock("a").ttl(Duration::from_secs(3_600));
    drop(locking().await?);

    // The cancellations hit the different steps of taking it.
    for millis in 0..20 {
        drop(tokio::time::timeout(Duration::from_millis(millis), locking()).await);
    }

    let lock = locking().within(Duration::from_secs(60)).await?.context("it is still held")?;
    assert!(locking().within(Duration::ZERO).await?.is_none());
    Ok(lock.release().await?)
}
