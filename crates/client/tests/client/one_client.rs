//! A program that does everything through one client.

use std::time::Duration;

use futures::future::try_join_all;
use sinew_client::{AppError, Client, Error, Policy, Procedure, Serving};
use tokio::time::timeout;

use crate::PATIENCE;
use crate::soon::soon;
use crate::support::{Warnings, embedded};

const STALLED: &str = "give the handlers a second client";

type Step = Procedure<u32, u32>;

const PLACE: Step = Procedure::new("orders.place");
const CHECK: Step = Procedure::new("orders.check");
const RESERVE: Step = Procedure::new("stock.reserve");

/// Serves `step` with a handler that calls `next`.
async fn relay(client: &Client, step: Step, next: Step) -> Result<Serving, Error> {
    let serving = step.serve(client).handler_with(client.clone(), move |client, number, request| async move {
        Ok(next.calling(&client).parent(&request).send(&number).await?)
    });
    Ok(serving.await?)
}

async fn burst(client: &Client, calls: u32) -> Result<Vec<u32>, Error> {
    let call = async |number| PLACE.calling(client).deadline(PATIENCE).send(&number).await;
    Ok(try_join_all((0..calls).map(call)).await?)
}

#[tokio::test]
async fn a_burst_of_calls_leaves_slots_for_two_levels_of_nested_calls() -> Result<(), Error> {
    for node_limit in [256, 16] {
        let (node, app) = embedded(|settings| settings.limits.max_calls_per_client = node_limit).await;
        let _reserve = RESERVE.serve(&node.client().await?).handler(async |number, _| Ok(number)).await?;
        let _check = relay(&app, CHECK, RESERVE).await?;
        let _place = relay(&app, PLACE, CHECK).await?;

        assert_eq!(burst(&app, 400).await?, Vec::from_iter(0..400));
    }
    Ok(())
}

#[tokio::test]
async fn the_warning_of_a_burst_names_the_limit_that_applies() -> Result<(), Error> {
    let warnings = Warnings::record();
    let (_node, app) = embedded(|_| {}).await;
    let _place = PLACE.serve(&app).handler(async |number, _| Ok(number)).await?;

    burst(&app, 400).await?;
    assert_eq!(warnings.count("after 205 calls to itself, and is full once it has 256 open calls: raise max_calls"), 1);
    Ok(())
}

#[tokio::test]
async fn an_error_chain_has_the_text_of_a_failed_call_once() -> Result<(), Error> {
    let (_node, app) = embedded(|_| {}).await;
    let _place = PLACE.serve(&app).handler(async |_, _| Err(AppError::new(404, "no such item").into())).await?;

    let error = anyhow::Error::from(PLACE.call(&app, &1).await.expect_err("fails"));
    assert_eq!(format!("{error:#}"), "no such item: application error 404");
    Ok(())
}

#[tokio::test]
async fn nested_calls_that_still_wait_cause_a_warning() -> Result<(), Error> {
    let warnings = Warnings::record();
    let (_node, app) = embedded(|settings| settings.limits.max_calls_per_client = 1).await;
    let _place = relay(&app, PLACE, RESERVE).await?;

    tokio::select! {
        answered = burst(&app, 3) => panic!("{answered:?}"),
        () = warnings.wait_for(STALLED) => assert_eq!(warnings.count(STALLED), 1),
    }
    Ok(())
}

#[tokio::test]
async fn a_pipeline_with_backpressure_at_each_stage_loses_nothing() -> Result<(), Error> {
    const COUNT: u32 = 3_000;
    let (_node, client) = embedded(|settings| settings.limits.block_timeout = PATIENCE).await;
    let stage =
        async |topic| client.subscription(topic).policy(Policy::Block).buffer(8).window(8 << 10).subscribe().await;
    let (mut raw, mut clean) = (stage("raw").await?.messages(), stage("clean").await?.messages());
    let payload = |number: u32| number.to_le_bytes().repeat(500);

    let source = async {
        for number in 0..COUNT {
            client.publish("raw", payload(number)).await?;
        }
        Ok::<_, Error>(client.flush().await?)
    };
    let filter = async {
        for _ in 0..COUNT {
            client.publish("clean", raw.next().await.expect("is open").payload()).await?;
        }
        Ok(())
    };
    let sink = async {
        for number in 0..COUNT {
            assert!(*clean.next().await.expect("is open").payload() == payload(number), "{number} is missing");
        }
        Ok(())
    };
    soon("the pipeline", async { tokio::try_join!(source, filter, sink) }).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_with_backpressure_loses_nothing() -> Result<(), Error> {
    const COUNT: u32 = 20_000;
    let (node, client) = embedded(|_| {}).await;
    let mut messages = client.subscription("rows").policy(Policy::Block).buffer(8).subscribe().await?.messages();
    let payload = |number: u32| number.to_le_bytes().repeat(25);

    let publisher = node.client().await?;
    let source = async {
        for number in 0..COUNT {
            publisher.publish("rows", payload(number)).await?;
        }
        Ok::<_, Error>(())
    };
    let sink = async {
        for number in 0..COUNT {
            assert!(*messages.next().await.expect("is open").payload() == payload(number), "{number} is missing");
            if number < 30 {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
        Ok(())
    };
    tokio::try_join!(source, sink).map(drop)
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_with_backpressure_makes_no_publish_wait_long() -> Result<(), Error> {
    let (node, client) = embedded(|_| {}).await;
    let mut messages = client.subscription("rows").policy(Policy::Block).buffer(8).subscribe().await?.messages();
    let publisher = node.client().await?;

    let sink = async {
        for _ in 0..100 {
            messages.next().await.expect("is open");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let source = async {
        while let Ok(published) = timeout(Duration::from_secs(3), publisher.publish("rows", [0; 1_000])).await {
            published.expect("is published");
        }
    };
    tokio::select! {
        () = sink => Ok(()),
        () = source => panic!("a publish has waited for 15 reads"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_with_the_policy_latest_gets_recent_values() -> Result<(), Error> {
    let (node, client) = embedded(|_| {}).await;
    let mut slow = client.subscription("level").policy(Policy::Latest).subscribe().await?.messages();
    let mut fast = client.subscription("level").policy(Policy::Latest).subscribe().await?.messages();
    let publisher = node.client().await?;

    // Three windows pass between two slow reads.
    for round in 1..=3 {
        for _ in 0..100 {
            publisher.publish("level", vec![0; 32 << 10]).await?;
            fast.next().await.expect("is open");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let seq = slow.next().await.expect("is open").seq();
        assert!(seq + 6 >= round * 100, "{seq} in round {round}");
    }
    Ok(())
}
