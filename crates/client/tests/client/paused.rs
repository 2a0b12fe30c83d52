//! A node without a mesh or a store, and its clients, under tokio's paused clock.

use std::time::Duration;

use futures::{FutureExt, StreamExt};
use sinew_client::{AppError, CallError, Error, Event, LookupError, Service};
use tokio::time::{Instant, sleep};

use crate::support::embedded;

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn an_idle_client_keeps_its_connection_and_its_leases() -> Result<(), Error> {
    let begun = std::time::Instant::now();
    let (node, client) = embedded(|_| {}).await;
    let mut events = client.events();
    let mut subscription = client.subscribe("a").await?;
    let _serving = client.serve("echo").handler(async |request| Ok(request.body)).await?;

    sleep(5 * MINUTE).await;
    assert_eq!(client.call("echo", "still here").await?.body, "still here");
    client.publish("a", "b").await?;
    assert!(matches!(subscription.next().await, Some(Event::Message(_))));
    assert!(events.next().now_or_never().is_none());

    client.close().await?;
    node.close().await;

    // A timer that reads the real clock would spin until the real time has caught up.
    assert!(begun.elapsed() < 4 * MINUTE);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_deadline_of_a_call_follows_the_virtual_time() -> Result<(), Error> {
    let (_node, client) = embedded(|_| {}).await;
    let slow = client.serve("slow").handler(async |request| {
        sleep(MINUTE).await;
        Ok::<_, AppError>(request.time_left().as_secs().to_string())
    });
    let _serving = slow.await?;

    // From here on, the two clocks differ by more than the deadlines.
    sleep(3 * MINUTE).await;
    let left: u64 = client.calling("slow").deadline(2 * MINUTE).send_typed(&()).await?;
    assert!((59..=60).contains(&left), "{left}");

    let begun = Instant::now();
    assert_eq!(client.call("slow", "").await, Err(CallError::TimedOut { maybe_executed: true }));
    assert_eq!(begun.elapsed().as_secs(), 10);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn times_to_live_follow_the_virtual_time() -> Result<(), Error> {
    let (node, client) = embedded(|_| {}).await;
    let retained = async || {
        let values = client.subscription("lamp").last_values().subscribe().await?;
        Ok::<_, Error>(values.take_until(sleep(Duration::from_secs(1))).count().await)
    };

    sleep(MINUTE).await;
    let provider = node.client().await?;
    let _announced = provider.announce(Service::new("db")).await?;
    provider.message("lamp").payload("on").retain().ttl(MINUTE).publish().await?;

    sleep(MINUTE / 2).await;
    assert_eq!((retained().await?, client.lookup("db").await?.len()), (1, 1));

    provider.close().await?;
    sleep(MINUTE).await;
    assert_eq!((retained().await?, client.lookup("db").await), (0, Err(LookupError::NotFound)));
    Ok(())
}
