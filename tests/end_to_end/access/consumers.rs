//! The store's leader tells a login's own consumers from the others, whichever node the login uses.

use anyhow::Result;

use super::plant::Plant;

#[tokio::test]
async fn a_listener_uses_only_its_own_consumers_on_every_node() -> Result<()> {
    let plant = Plant::start(2).await?;
    let user = &plant.operator;
    user.ok("sinew grant admin --everything").await?;
    user.ok("sinew grant audit --subscribe orders.>").await?;
    user.ok("sinew stream create orders --identity admin.id --timeout 50s").await?;
    user.ok("sinew pub orders.new x --level durable --count 3 --identity admin.id").await?;
    user.ok("sinew sub orders.> --consumer billing --count 1 --identity admin.id").await?;

    for node in &plant.nodes {
        let take = format!("sinew sub orders.> --count 1 --identity audit.id --server {}", node.url("quic"));
        user.expect(&format!("{take} --consumer billing"), 6, "somebody else has created this consumer").await?;
        user.expect(&format!("{take} --consumer mine"), 0, "x").await?;
    }
    Ok(())
}
