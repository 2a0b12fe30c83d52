//! A revoked program is told so, and a quota slows announcements down without ending them.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::StreamExt;
use sinew_client::streams::{Rejection, StreamError};
use sinew_client::{
    AnnounceError, CallError, Client, FindError, FlushError, ListError, LookupError, PublishError, Refusal, RefusedRun,
    Service, SettleError, SubscribeError, WatchError,
};
use sinew_tests::{PATIENCE, soon};

use super::plant::Plant;
use crate::views::{becomes, user};

async fn everything_is_denied(client: &Client) -> Result<()> {
    use Refusal::Denied;

    ensure!(matches!(client.retained("a").await, Err(WatchError::Refused(Denied(_)))));
    ensure!(matches!(client.presence("a").await, Err(WatchError::Refused(Denied(_)))));
    ensure!(matches!(client.watch_services("a").await, Err(WatchError::Refused(Denied(_)))));
    ensure!(matches!(client.call("a", "").await, Err(CallError::Refused(Denied(_)))));
    ensure!(matches!(client.subscribe("a").await, Err(SubscribeError::Refused(Denied(_)))));
    ensure!(matches!(client.announce("a").await, Err(AnnounceError::Refused(Denied(_)))));
    ensure!(matches!(client.lookup("a").await, Err(LookupError::Refused(Denied(_)))));
    ensure!(matches!(client.find("a").await, Err(FindError::Refused(Denied(_)))));
    ensure!(matches!(client.message("a").durable().await, Err(StreamError::Rejected(Rejection::Denied(_)))));
    assert_eq!(client.publish("a", "").await, Err(PublishError::Refused(RefusedRun::Denied)));
    assert_eq!(client.flush().await, Err(FlushError::Denied));
    assert_eq!(client.settle(PATIENCE).await, Err(SettleError::Denied));
    assert_eq!(client.services().all().await, Err(ListError::Denied));
    Ok(())
}

#[tokio::test]
async fn the_operations_of_a_revoked_login_are_denied() -> Result<()> {
    let plant = Plant::start(1).await?;
    plant.operator.ok("sinew grant ann --everything").await?;
    let ann = plant.connect("ann", 0).await?;
    let events = ann.events();

    plant.operator.ok("sinew revoke ann --yes").await?;
    soon("the client's end", events.count()).await?;
    soon("the errors", everything_is_denied(&ann)).await?
}

#[tokio::test]
async fn the_operations_of_a_program_whose_node_is_expelled_are_denied() -> Result<()> {
    let plant = Plant::start(1).await?;
    plant.operator.ok("sinew invite laptop --device").await?;

    let mut settings = sinew_node::Settings::embedded("expelled");
    settings.invite = Some(sinew_node::Secret::new(plant.operator.path("laptop.join").display().to_string()));
    settings.data_dir = Some(plant.operator.path("laptop"));
    settings.listen.get_or_insert_default().push("tls://127.0.0.1:0".parse()?);
    settings.mesh.listen = Some(vec!["/ip4/127.0.0.1/tcp/0".to_owned()]);
    settings.mesh.mdns = false;
    let node = sinew_node::Node::start_with(settings).await?;
    let client = Client::builder().server("memory://expelled").realm("plant").connect().await?;
    plant.nodes[0].sees("the laptop", |peers| peers.iter().any(sinew_tests::Peer::is_up)).await?;
    let events = client.events();

    plant.operator.ok("sinew revoke laptop --yes").await?;
    soon("the client's end", events.count()).await?;
    ensure!(client.last_denial().is_some_and(|reason| reason.to_string().contains("expelled")));
    soon("the errors", everything_is_denied(&client)).await??;

    node.close().await;
    Ok(())
}

#[tokio::test]
async fn updates_of_presence_keep_to_the_rate() -> Result<()> {
    let plant = Plant::start(1).await?;
    plant.operator.ok("sinew grant ann --serve room.> --quota rate=8000").await?;
    plant.operator.ok("sinew grant guest --call room.>").await?;
    let (ann, guest) = (plant.connect("ann", 0).await?, plant.connect("guest", 0).await?);
    let mut room = guest.presence("room.").await?;

    let begun = Instant::now();
    let me = ann.announce(user("room.ann", "in")).await?;
    for state in ["a", "b", "c", "d", "e", "f"] {
        me.update([("state", state.to_owned()), ("draft", "x".repeat(4_000))]).await?;
    }
    me.update([("state", "done")]).await?;

    // The last update follows 24,000 bytes, of which the burst covers 8,000 and the last 4,000 go into debt.
    ensure!(begun.elapsed() >= Duration::from_millis(1_500), "{:?}", begun.elapsed());
    becomes(&mut room, &["room.ann=done"]).await
}

#[tokio::test]
async fn a_renewal_and_a_withdrawal_pass_an_update_that_waits() -> Result<()> {
    let plant = Plant::start(1).await?;
    plant.operator.ok("sinew grant ann --serve room.> --quota rate=1").await?;
    plant.operator.ok("sinew grant guest --call room.>").await?;
    let (ann, guest) = (plant.connect("ann", 0).await?, plant.connect("guest", 0).await?);
    let mut room = guest.presence("room.").await?;

    // This puts the login into debt for an hour.
    let service: Service = user("room.ann", "in").metadata("draft", "x".repeat(3_600));
    let me = ann.announce(service.ttl(Duration::from_secs(10))).await?;
    me.update([("state", "waits")]).await?;

    // Returns once the node has confirmed the lease, a third of its time later.
    soon("the confirmation", me.update([("state", "waits too")])).await??;
    ensure!(me.is_announced());
    becomes(&mut room, &["room.ann=in"]).await?;

    soon("the withdrawal", me.withdraw()).await??;
    becomes(&mut room, &[]).await
}

#[tokio::test]
async fn updates_that_wait_are_merged_and_the_last_one_wins() -> Result<()> {
    let plant = Plant::start(1).await?;
    plant.operator.ok("sinew grant ann --serve room.> --quota rate=4000").await?;
    plant.operator.ok("sinew grant guest --call room.>").await?;
    let (ann, guest) = (plant.connect("ann", 0).await?, plant.connect("guest", 0).await?);
    let mut room = guest.presence("room.").await?;
    let me = ann.announce(user("room.ann", "in")).await?;

    // One by one, these would take more than eight minutes.
    let mut updates = Vec::new();
    for state in 0..500 {
        let mut update = Box::pin(me.update([("state", state.to_string()), ("draft", "x".repeat(4_000))]));
        match futures::poll!(&mut update) {
            std::task::Poll::Ready(done) => done?,
            std::task::Poll::Pending => updates.push(update),
        }
    }

    // The oldest update is the last one to go on.
    for update in updates.into_iter().rev() {
        soon("the update", update).await??;
    }
    becomes(&mut room, &["room.ann=499"]).await
}
