//! Questions to another node: retries, deadlines, and the bound on the answering side.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use sinew_peers::{AskError, Effort, Subject};

use crate::support::{Node, PATIENCE, nodes};

const SUBJECT: Subject = Subject { channel: "test", step: PATIENCE, max_answering: 2 };

async fn ask(asking: &Node, asked: &Node, attempts: u32, deadline: Duration) -> Result<Bytes, AskError> {
    let attempt = || async { asking.mesh.exchange(asked.peer(), SUBJECT).await?.receive(16).await };
    asking.mesh.ask(asked.peer(), SUBJECT, Effort { attempts, deadline }, attempt).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_attempt_is_repeated_and_counted_on_both_nodes() {
    let [asking, asked] = nodes(|_| {}).await;
    let is_ready = AtomicBool::new(false);
    asked.mesh.answer(SUBJECT, move |mut exchange| {
        let is_ready = is_ready.swap(true, Ordering::Relaxed);
        async move {
            if !is_ready {
                return Err(AskError::unusable("not yet"));
            }
            exchange.send("yes".into()).await?;
            exchange.finish().await;
            Ok(())
        }
    });

    assert_eq!(ask(&asking, &asked, 2, PATIENCE).await.expect("is answered"), "yes");
    assert_eq!(["asks_repeated", "asks_answered"].map(|name| asking.counter(name)), [1, 1]);
    assert_eq!(asked.counter("answers_failed"), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_node_is_given_up_at_the_deadline() {
    let [asking, asked] = nodes(|_| {}).await;
    asked.mesh.answer(SUBJECT, |mut exchange| async move { exchange.receive(0).await.map(drop) });

    let answer = ask(&asking, &asked, 9, Duration::from_millis(100)).await;
    assert!(matches!(answer, Err(AskError::TimedOut(_))), "{answer:?}");
    assert_eq!(["asks_repeated", "asks_timed_out"].map(|name| asking.counter(name)), [0, 1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_question_beyond_the_bound_is_turned_away() {
    let [asking, asked] = nodes(|_| {}).await;
    asked.mesh.answer(Subject { max_answering: 1, ..SUBJECT }, |mut exchange| async move {
        exchange.send("yes".into()).await?;
        exchange.receive(0).await.map(drop)
    });
    let mut first = asking.mesh.exchange(asked.peer(), SUBJECT).await.expect("opens");
    first.receive(16).await.expect("is answered");

    assert!(ask(&asking, &asked, 1, PATIENCE).await.is_err());
    assert_eq!(asking.counter("asks_failed"), 1);
    assert_eq!(asked.counter("asks_turned_away"), 1);
}
