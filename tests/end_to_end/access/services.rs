//! A change of permissions reaches searches, watches and open calls.

use anyhow::{Result, ensure};
use sinew_client::ServiceEvent;
use sinew_tests::{PATIENCE, sinew, soon};

use super::plant::Plant;

#[tokio::test]
#[ignore = "slow"]
async fn a_new_permission_to_call_applies_without_a_reconnect() -> Result<()> {
    let plant = Plant::start(2).await?;
    plant.operator.ok("sinew grant staff --serve s.>").await?;
    plant.operator.ok("sinew grant guest --call s.one").await?;
    let (staff, guest) = (plant.connect("staff", 0).await?, plant.connect("guest", 1).await?);
    let mut served = Vec::new();
    for name in ["s.one", "s.two"] {
        let endless = staff.serve(name).about("Prints labels").stream_handler(async |mut request| {
            request.sender.send("started").await?;
            request.cancelled().await;
            Ok(())
        });
        served.push(endless.await?);
        plant.nodes[1].knows(name, 1).await?;
    }
    let found = async || anyhow::Ok(guest.find_with_wait("label", PATIENCE).await?.into_iter().map(|it| it.name));
    let changed = |name: &str| Some(ServiceEvent::Changed { name: name.to_owned(), instances: 1 });

    ensure!(found().await?.eq(["s.one"]));
    let mut watch = guest.watch_services("s.").await?;
    assert_eq!(soon("a service", watch.next()).await?, changed("s.one"));
    let mut call = guest.calling("s.one").deadline(PATIENCE).stream("").await?;
    ensure!(matches!(call.next().await, Some(Ok(_))));

    plant.operator.ok("sinew grant guest --call s.two").await?;
    let end = call.next().await;
    ensure!(matches!(&end, Some(Err(error)) if error.to_string().contains("may not call s.one")), "{end:?}");
    assert_eq!(soon("a resync", watch.next()).await?, Some(ServiceEvent::Resync));
    assert_eq!(soon("a service", watch.next()).await?, changed("s.two"));
    ensure!(found().await?.eq(["s.two"]));
    plant.refused_once("guest", &["call s.one"]).await?;

    let top = sinew(&["top", "--once", "--admin", &plant.nodes[1].admin_address()?.to_string()]).await?.stdout;
    ensure!(top.lines().any(|line| line.starts_with("n1 ") && line.contains(" guest ")), "no access name in {top}");
    Ok(())
}
