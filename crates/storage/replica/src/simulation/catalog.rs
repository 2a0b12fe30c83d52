//! The first moments of a node without a replica. Only in virtual time does a request reliably race its catalog.

use std::time::Duration;

use sinew_wire::stream::StreamConfig;

use super::dice::Dice;
use super::node::Role;
use super::setup::Setup;
use super::world::World;

#[test]
fn a_node_knows_the_stored_topics_once_it_has_used_the_store() {
    for seed in 0..20 {
        let dice = Dice::new(seed);
        let setup = Setup { replicas: 1, ..Setup::new(&dice) };
        let mut world = World::new(dice, setup);
        let server = world.add(Role::Server, Vec::new());
        world.start(server);
        world.call(server, |node| async move {
            node.streams.opened().await;
            node.store().prepare("s", 1).await.unwrap();
            node.store().ensure(&StreamConfig::new("s", ["s.>"])).await.unwrap();
        });

        let visitor = world.add(Role::Diskless, vec![server]);
        world.start(visitor);
        let is_in_doubt = world.call(visitor, |node| async move {
            while node.store().find("s").await.is_err() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            node.streams.catalog().is_in_doubt()
        });
        assert!(!is_in_doubt, "seed {seed}");
    }
}
