//! Handlers that take a batch, through a real node under tokio's paused clock.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use sinew_client::{AppError, CallError, Client, Error, HandlerError, Procedure, Request, ServeBuilder, Serving};
use tokio::time::{Instant, sleep};

use crate::support::embedded;

const WORK: Duration = Duration::from_millis(20);

type Seen = Arc<Mutex<Vec<Vec<u64>>>>;

/// Echoes numbers in batches of up to `size`. A batch takes [`WORK`], or as many seconds as a number above 999 says.
async fn echo(builder: ServeBuilder, size: u32) -> (Serving, Seen) {
    let seen = Seen::default();
    let noted = Arc::clone(&seen);
    let serving = builder.typed_batch_handler(size, move |numbers: Vec<u64>| {
        noted.lock().push(numbers.clone());
        async move {
            sleep(numbers.iter().find(|number| **number > 999).map_or(WORK, |secs| Duration::from_secs(*secs))).await;
            Ok(numbers.into_iter().map(Ok).collect())
        }
    });
    (serving.await.expect("is served"), seen)
}

async fn call(client: &Client, number: u64, deadline: Duration) -> Result<u64, CallError> {
    client.calling("echo").deadline(deadline).send_typed(&number).await
}

#[tokio::test(start_paused = true)]
async fn sixty_four_callers_get_twenty_five_times_the_rate_of_single_calls() {
    let (_node, client) = embedded(|_| {}).await;
    let (serving, seen) = echo(client.serve("echo"), 32).await;

    let begun = Instant::now();
    let caller = async |number| {
        for _ in 0..5 {
            assert_eq!(call(&client, number, 100 * WORK).await, Ok(number));
            assert!(serving.open_calls() <= 64);
        }
    };
    join_all((0..64).map(caller)).await;
    assert!(begun.elapsed() <= WORK * 64 * 5 / 25, "{:?}", begun.elapsed());
    assert_eq!(seen.lock().iter().map(Vec::len).max(), Some(32));
}

#[tokio::test(start_paused = true)]
async fn the_concurrency_counts_batches_and_further_calls_wait_at_the_node() {
    let (_node, client) = embedded(|_| {}).await;
    let (serving, seen) = echo(client.serve("echo").concurrency(2).batch_wait(WORK), 4).await;

    let look = async {
        sleep(WORK / 2).await;
        (seen.lock().len(), serving.open_calls())
    };
    let (results, midway) = tokio::join!(join_all((0..20).map(|number| call(&client, number, 100 * WORK))), look);
    assert_eq!((midway, results), ((2, 12), (0..20).map(Ok).collect()));
}

#[tokio::test(start_paused = true)]
async fn a_batch_waits_for_more_calls_only_if_it_asks_to() {
    let (_node, client) = embedded(|_| {}).await;
    for (wait, batches) in [(Duration::ZERO, vec![vec![1], vec![2]]), (5 * WORK, vec![vec![1, 2]])] {
        let (serving, seen) = echo(client.serve("echo").batch_wait(wait), 8).await;
        let later = async {
            sleep(2 * WORK).await;
            call(&client, 2, 100 * WORK).await
        };
        assert_eq!(tokio::join!(call(&client, 1, 100 * WORK), later), (Ok(1), Ok(2)));
        assert_eq!(*seen.lock(), batches);
        serving.stop().await.expect("stops");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_ends_leaves_the_queue_and_a_batch_without_callers_is_dropped() {
    let (_node, client) = embedded(|_| {}).await;
    let (_serving, seen) = echo(client.serve("echo"), 8).await;

    let later = async |number, secs| {
        sleep(WORK).await;
        call(&client, number, Duration::from_secs(secs)).await
    };
    let (stuck, hasty, patient) = tokio::join!(call(&client, 1_000, Duration::from_secs(5)), later(1, 1), later(2, 9));
    assert!(matches!((stuck, hasty), (Err(CallError::TimedOut { .. }), Err(CallError::TimedOut { .. }))));
    assert_eq!((patient, seen.lock().clone()), (Ok(2), vec![vec![1_000], vec![2]]));
}

#[tokio::test(start_paused = true)]
async fn an_error_in_the_list_fails_its_call_and_any_other_failure_fails_all() -> Result<(), Error> {
    const CHECK: Procedure<String, String> = Procedure::new("check");
    let (_node, client) = embedded(|_| {}).await;
    let handler = async |calls: Vec<(String, Request)>| {
        let has = |word: &str| calls.iter().any(|(text, _)| text == word);
        assert!(!has("panic"), "asked to");
        if has("all") {
            return Err(HandlerError::from(AppError::new(500, "all")));
        }
        let kept = calls.into_iter().map(|(text, _)| text).filter(|text| text != "skip");
        Ok(kept.map(|text| if text == "bad" { Err(AppError::new(422, "bad").into()) } else { Ok(text) }).collect())
    };
    let _serving = CHECK.serve(&client).batch_wait(WORK).batch_handler(2, handler).await?;

    let code = |outcome| match outcome {
        Ok(_) => 0,
        Err(CallError::Application { code, .. }) => code,
        Err(CallError::Panicked(_)) => 9,
        Err(other) => panic!("{other}"),
    };
    for (other, codes) in
        [(r#""bad""#, [0, 422]), (r#""all""#, [500; 2]), (r#""skip""#, [1; 2]), (r#""panic""#, [9; 2])]
    {
        let (first, second) = tokio::join!(client.call("check", r#""good""#), client.call("check", other));
        assert_eq!([code(first), code(second)], codes, "{other}");
    }

    let streamed = client.calling("check").upload(futures::stream::iter(["a"])).await;
    assert!(matches!(streamed, Err(CallError::Refused(_))), "{streamed:?}");
    Ok(())
}
