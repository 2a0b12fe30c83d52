//! The first moments of a node without a replica. Only in virtual time does a request reliably race its catalog.

use std::thread;
use std::time::Duration;

use sinew_wire::stream::StreamConfig;

use super::dice::Dice;
use super::node::Role;
use super::setup::Setup;
use super::world::World;
use crate::bugs::{Bug, PLANTED};

/// Whether a new node still holds its acknowledgements when the store has answered its first request.
#[expect(clippy::disallowed_methods, reason = "the clock and the planted bug belong to a run's thread")]
fn is_in_doubt_after_a_request(seed: u64, bug: Option<Bug>) -> bool {
    let run = thread::Builder::new().spawn(move || {
        PLANTED.set(bug);
        sinew_observe::unalign_ticks();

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
        world.call(visitor, |node| async move {
            while node.store().find_current("s").await.is_err() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            node.streams.catalog().is_in_doubt()
        })
    });
    run.unwrap().join().unwrap()
}

#[test]
fn a_node_knows_the_stored_topics_once_it_has_used_the_store() {
    let first_in_doubt = |bug| (0..20).find(|seed| is_in_doubt_after_a_request(*seed, bug));
    assert!(first_in_doubt(Some(Bug::RequestOvertakesCatalog)).is_some());
    assert_eq!(first_in_doubt(None), None);
}
