//! Streams that last: a limit on their silence, and the items of their sources. The clock is paused.

use std::time::Duration;

use futures::StreamExt;
use futures::channel::mpsc;
use sinew_client::{AppError, CallError, Error, Executed, Request};
use tokio::time::{Instant, sleep};

use crate::support::{Warnings, embedded};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn only_the_silence_of_the_provider_ends_a_stream() -> Result<(), Error> {
    let (_node, client) = embedded(|_| {}).await;
    let serving = client.serve("tokens").endless().stream_handler(async |mut request: Request| {
        for _ in 0..10 {
            sleep(SECOND).await;
            request.sender.send(vec![0; 4 << 10]).await?;
        }
        std::future::pending::<Result<(), AppError>>().await
    });
    let serving = serving.await?;

    let mut tokens = client.calling("tokens").endless().window(0).idle_timeout(2 * SECOND).stream("").await?;
    for number in 0..10 {
        assert!(matches!(tokens.next().await, Some(Ok(_))), "{number}");
        if number == 2 {
            sleep(60 * SECOND).await;
        }
    }

    let begun = Instant::now();
    let error = tokens.next().await.expect("fails").expect_err("is silent");
    assert_eq!((error.executed(), begun.elapsed().as_secs(), error), (Executed::Maybe, 2, CallError::Idle(2 * SECOND)));
    sleep(SECOND).await;
    assert_eq!((tokens.next().await, serving.open_calls()), (None, 0));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_item_stays_in_its_source_after_the_end_or_its_loss_is_logged() -> Result<(), Error> {
    let warnings = Warnings::record();
    let (_node, client) = embedded(|_| {}).await;
    let serving = client.serve("deaf").stream_handler(async |_| {
        sleep(SECOND).await;
        Ok(())
    });
    let _serving = serving.await?;

    let (mut queue, mut source) = mpsc::channel::<Vec<u8>>(1);
    let exchange = client.calling("deaf").exchange(&mut source).await?;
    sleep(2 * SECOND).await;
    queue.try_send(vec![1]).expect("has room");
    assert_eq!((exchange.count().await, source.next().await, warnings.count("not sent")), (0, Some(vec![1]), 0));

    queue.try_send(vec![0; 1 << 20]).expect("has room");
    client.calling("deaf").upload(&mut source).await?;
    assert_eq!(warnings.count("deaf: an item was taken from the source and not sent"), 1);
    Ok(())
}
