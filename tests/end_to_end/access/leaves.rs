//! A leaf whose role changes while it is connected.

use anyhow::{Context, Result, ensure};
use sinew_client::{Event, Subscription};
use sinew_tests::{Node, PATIENCE, soon};

use super::plant::Plant;

async fn next_topic(subscription: &mut Subscription) -> Result<String> {
    Ok(match soon("a message", subscription.next()).await?.context("the subscription has ended")? {
        Event::Message(message) => message.topic().to_string(),
        other => format!("{other:?}"),
    })
}

#[tokio::test]
async fn a_leaf_keeps_its_session_when_it_gains_permissions_but_not_when_it_loses_one() -> Result<()> {
    let plant = Plant::start(1).await?;
    let (user, sessions) = (&plant.operator, "sinew_uplink_events_total{count=\"sessions\"}");
    user.ok("sinew role ship --publish up.old").await?;
    user.ok("sinew grant anna --role ship").await?;
    user.ok("sinew grant office --everything").await?;
    let (identity, url) = (user.path("anna.id").display().to_string(), plant.nodes[0].url("tls"));
    let node = Node::start(&["--uplink", &identity, "--hub", &url, "--send", "up.>", "--receive", "down.>"]).await?;
    node.metric_becomes(sessions, |count| count == 1.0).await?;
    let (hub, ship) = (plant.connect("office", 0).await?, sinew_client::connect(node.url("tls")).await?);
    ship.message("up.value").payload("1").retain().report().await?;
    hub.message("down.value").payload("1").retain().report().await?;
    let (mut in_hub, mut on_ship) = (
        hub.subscription("up.>").last_values().subscribe().await?,
        ship.subscription("down.>").last_values().subscribe().await?,
    );
    tokio::try_join!(hub.settle(PATIENCE), ship.settle(PATIENCE))?;

    user.ok("sinew role ship --publish up.> --subscribe down.>").await?;
    ensure!([next_topic(&mut in_hub).await?, next_topic(&mut on_ship).await?] == ["up.value", "down.value"]);
    tokio::try_join!(hub.settle(PATIENCE), ship.settle(PATIENCE))?;
    tokio::try_join!(ship.publish("up.new", ""), hub.publish("down.new", ""))?;
    ensure!([next_topic(&mut in_hub).await?, next_topic(&mut on_ship).await?] == ["up.new", "down.new"]);
    ensure!(node.metric(sessions).await? == 1.0 && node.api("/api/v1/uplinks").await?[0]["problem"].is_null());

    user.ok("sinew role ship --publish up.old --yes").await?;
    node.metric_becomes(sessions, |count| count == 2.0).await.map(drop)
}
