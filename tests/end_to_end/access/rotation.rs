//! Changes of access that cause no outage.

use anyhow::{Result, ensure};
use sinew_client::{CallError, ConnectionEvent};
use sinew_tests::{PATIENCE, soon};

use super::plant::Plant;

#[tokio::test]
async fn both_keys_are_one_login_until_the_old_one_is_ended() -> Result<()> {
    let plant = Plant::start(1).await?;
    plant.operator.ok("sinew grant staff --serve who").await?;
    plant.operator.ok("sinew grant app --call who").await?;
    let (staff, old) = (plant.connect("staff", 0).await?, plant.connect("app", 0).await?);
    let _serving = staff.serve("who").handler(async |call| Ok(format!("{} {:?}", call.caller, call.login))).await?;
    let (caller, connection) = (old.call("who", "").await?.body, old.connection());

    plant.operator.ok("sinew rotate app").await?;
    let new = plant.connect("app.new", 0).await?;
    assert_eq!(new.peer_id(), old.peer_id());
    assert_eq!((old.call("who", "").await?.body, old.connection()), (caller.clone(), connection));
    assert_eq!(new.call("who", "").await?.body, caller);

    // A change of its permissions keeps both keys.
    plant.operator.ok("sinew grant app --call who --publish a").await?;
    assert_eq!(old.call("who", "").await?.body, caller);

    let (mut events, connection) = (old.events(), new.connection());
    plant.operator.ok("sinew rotate app --finish --yes").await?;
    let event = soon("the end of the old key", events.next()).await?;
    ensure!(event.as_ref().is_some_and(|event| event.to_string().contains("has been replaced")), "{event:?}");
    assert_eq!((new.call("who", "").await?.body, new.connection()), (caller, connection));
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_service_that_gets_its_permission_back_serves_again() -> Result<()> {
    let plant = Plant::start(1).await?;
    plant.operator.ok("sinew grant orders --serve orders.>").await?;
    plant.operator.ok("sinew grant shop --call orders.>").await?;
    let (orders, shop) = (plant.connect("orders", 0).await?, plant.connect("shop", 0).await?);
    let serving = orders.serve("orders.create").handler(async |_| Ok("created")).await?;
    let mut events = orders.events();

    plant.operator.ok("sinew grant orders --call payments.>").await?;
    ensure!(matches!(soon("the loss", events.next()).await?, Some(ConnectionEvent::ServiceLost { .. })));
    ensure!(!serving.is_announced());
    ensure!(matches!(shop.call("orders.create", "").await, Err(CallError::NoProvider { .. })));

    plant.operator.ok("sinew acl undo --yes").await?;
    assert_eq!(shop.calling("orders.create").patient().deadline(PATIENCE).send("").await?.body, "created");
    Ok(())
}
