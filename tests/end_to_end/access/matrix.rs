//! Every path of a message, a call and a service, tried by a client that may not use it.
//!
//! Each test runs with the denied client on the allowed client's node, and on another one. To show that nothing has
//! arrived, the same sender follows up with an allowed message, which must be the first to arrive.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Result, bail, ensure};
use sinew_client::{CachePolicy, Client, Event, FlushError, Policy, ServiceEvent, Subscription};
use sinew_tests::{PATIENCE, soon};

use super::plant::Plant;

const CACHE: CachePolicy = CachePolicy { ttl_ms: 60_000, negative_ttl_ms: 0, max_bytes: 1024, vary: Vec::new() };

/// Calls `test` with a client that may do everything, and the client `guest` with these permissions.
async fn on_each_node(permissions: &str, test: impl AsyncFn(&Plant, &Client, &Client) -> Result<()>) -> Result<()> {
    let on = async |node: usize| {
        let plant = Plant::start(node + 1).await?;
        plant.operator.ok("sinew grant staff --everything").await?;
        plant.operator.ok(&format!("sinew grant guest {permissions}")).await?;
        let (staff, guest) = (plant.connect("staff", 0).await?, plant.connect("guest", node).await?);
        soon("the test", test(&plant, &staff, &guest))
            .await?
            .map_err(|error| error.context(format!("guest on n{node}")))
    };
    tokio::try_join!(on(0), on(1)).map(drop)
}

fn denied<T, E: Debug>(result: Result<T, E>) -> Result<()> {
    let error = format!("{:?}", result.err());
    ensure!(error.contains("Denied"), "expected a denial, got {error}");
    Ok(())
}

/// Requires a message on `topic` next. A gap would reveal that a denied message existed.
async fn next_is(subscription: &mut Subscription, topic: &str) -> Result<()> {
    match subscription.next().await {
        Some(Event::Message(message)) if message.topic() == topic => Ok(()),
        other => bail!("expected a message on {topic}, got {other:?}"),
    }
}

#[tokio::test]
async fn a_denied_publish_reaches_no_subscriber_group_or_retained_value() -> Result<()> {
    on_each_node("--publish t.open", async |plant, staff, guest| {
        let direct = staff.subscribe("t.>").await?;
        let group = staff.subscription("t.*").queue_group("g").subscribe().await?;
        staff.settle(PATIENCE).await?;
        guest.publish("t.fire", "x").await?;
        ensure!(guest.flush().await == Err(FlushError::Denied) && guest.flush().await.is_ok());
        ensure!(guest.last_denial().is_some_and(|reason| reason.to_string().contains("t.fire")));
        denied(guest.message("t.acked").payload("x").acked(PATIENCE).await)?;
        denied(guest.message("t.retained").payload("x").retain().report().await)?;
        let same_node = plant.connect("staff", plant.nodes.len() - 1).await?;
        let late = same_node.subscription("t.>").last_values().subscribe().await?;
        guest.publish("t.open", "x").await?;
        for mut subscription in [direct, group, late] {
            next_is(&mut subscription, "t.open").await?;
        }
        plant.refused_once("guest", &["publish t.fire", "publish t.acked", "publish t.retained"]).await
    })
    .await
}

#[tokio::test]
async fn a_denied_topic_is_not_delivered_by_wildcard_group_or_retained_value() -> Result<()> {
    on_each_node("--subscribe t.> --deny subscribe=t.secret.*", async |plant, staff, guest| {
        denied(guest.subscribe("t.secret.direct").await)?;
        denied(guest.subscribe(">").await)?;
        denied(guest.subscription("t.*.job").queue_group("g").subscribe().await)?;
        // It shows when a message has reached the guest's node.
        let neighbour = plant.connect("staff", plant.nodes.len() - 1).await?;
        let mut allowed = neighbour.subscribe("t.secret.*").await?;
        neighbour.settle(PATIENCE).await?;
        // The value stays on the node where it is published.
        neighbour.message("t.secret.retained").payload("x").retain().publish().await?;
        next_is(&mut allowed, "t.secret.retained").await?;
        let mut late = guest.subscription("t.*.retained").last_values().subscribe().await?;
        let mut wildcard = guest.subscribe("t.>").await?;
        guest.settle(PATIENCE).await?;
        staff.publish("t.secret.live", "x").await?;
        next_is(&mut allowed, "t.secret.live").await?;
        staff.publish("t.open.retained", "x").await?;
        next_is(&mut wildcard, "t.open.retained").await?;
        next_is(&mut late, "t.open.retained").await?;
        let subjects = ["t.secret.direct", ">", "t.*.job", "t.secret.retained", "t.secret.live"];
        let expected = subjects.map(|subject| format!("subscribe {subject}"));
        plant.refused_once("guest", &expected.each_ref().map(String::as_str)).await
    })
    .await
}

#[tokio::test]
async fn narrowing_withholds_queued_and_blocked_messages_without_a_reconnect() -> Result<()> {
    on_each_node("--subscribe t.> --subscribe other --serve job", async |plant, staff, guest| {
        let connection = guest.connection();
        let mut ending = guest.subscribe("other").await?;
        let serving = guest.serve("job").handler(async |_| Ok("")).await?;
        let mut slow = guest.subscription("t.>").policy(Policy::Block).window(64 << 10).buffer(16).subscribe().await?;
        guest.settle(PATIENCE).await?;
        // These use up the window, so the secret ones fill the node's queue and then block.
        for _ in 0..8 {
            staff.message("t.filler").payload(vec![0; 32 << 10]).report().await?;
        }
        for _ in 0..32 {
            staff.publish("t.secret", vec![0; 4 << 10]).await?;
        }
        plant.operator.ok("sinew grant guest --subscribe t.> --deny subscribe=t.secret").await?;
        staff.publish("t.end", "x").await?;
        loop {
            match slow.next().await {
                Some(Event::Message(message)) if message.topic() == "t.end" => break,
                Some(Event::Message(message)) => ensure!(message.topic() == "t.filler", "got {}", message.topic()),
                other => ensure!(other.is_some(), "the subscription ended"),
            }
        }
        ensure!(ending.next().await.is_none() && guest.connection() == connection);
        denied(ending.end_reason().map_or(Ok(()), Err))?;
        while serving.is_announced() {
            tokio::task::yield_now().await;
        }
        // It would ask again, and each refusal is counted.
        drop(serving);
        plant.refused_once("guest", &["subscribe t.secret", "subscribe other", "serve job"]).await
    })
    .await
}

#[tokio::test]
async fn a_denied_call_reaches_no_provider_or_cached_result() -> Result<()> {
    on_each_node("--call s.open", async |plant, staff, guest| {
        let (executed, mut serving) = (Arc::new(AtomicU32::new(0)), Vec::new());
        for name in ["s.open", "s.unary", "s.cached", "s.gathered", "s.stream"] {
            let executed = Arc::clone(&executed);
            let handler = move |_| std::future::ready(Ok(executed.fetch_add(1, Ordering::Relaxed).to_string()));
            serving.push(staff.serve(name).cache(CACHE).handler(handler).await?);
        }
        staff.settle(PATIENCE).await?;
        let neighbour = plant.connect("staff", plant.nodes.len() - 1).await?;
        for _ in 0..2 {
            ensure!(neighbour.call("s.cached", "").await?.into_body() == "0");
        }
        denied(guest.call("s.unary", "").await)?;
        denied(guest.call("s.cached", "").await)?;
        denied(guest.calling("s.stream").stream("").await?.next().await.transpose())?;
        denied(guest.calling("s.gathered").gather("").await?.next().await.transpose())?;
        ensure!(guest.call("s.open", "").await?.into_body() == "1");
        plant.refused_once("guest", &["call s.unary", "call s.cached", "call s.stream", "call s.gathered"]).await
    })
    .await
}

#[tokio::test]
async fn a_denied_service_is_not_served_found_listed_or_watched() -> Result<()> {
    on_each_node("--call s.open", async |plant, staff, guest| {
        denied(guest.serve("s.open").handler(async |_| Ok("")).await)?;
        denied(guest.announce("s.mine").await)?;
        let mut watch = guest.watch_services("s.").await?;
        let _hidden = staff.announce("s.hidden").await?;
        plant.nodes[plant.nodes.len() - 1].knows("s.hidden", 1).await?;
        let _open = staff.announce("s.open").await?;
        let first = watch.next().await;
        ensure!(matches!(&first, Some(ServiceEvent::Changed { name, instances: 1 }) if name == "s.open"), "{first:?}");
        denied(guest.lookup("s.hidden").await)?;
        ensure!(guest.services().all().await?.iter().map(|row| &row.name).eq(["s.open"]));
        plant.refused_once("guest", &["serve s.open", "serve s.mine", "call s.hidden"]).await
    })
    .await
}
