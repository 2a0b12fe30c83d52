//! Where a new store goes in a realm of several sites.

use std::net::IpAddr;
use std::thread;
use std::time::Duration;

use super::dice::Dice;
use super::mesh::id_of;
use super::node::Role;
use super::setup::Setup;
use super::world::World;
use crate::network::NodeLocation;

/// A machine's role, and the last byte of its router's address. A machine without a router is public.
type Machine = (Role, Option<u8>);

const SERVER: Machine = (Role::Server, None);
const LAPTOP: Machine = (Role::Server, Some(1));
const PHONE: Machine = (Role::Server, Some(2));
const HOME: Machine = (Role::Server, Some(3));
const OFFICE: Machine = (Role::Server, Some(4));

/// Lets the first machine create a store. Returns the nodes that have a replica a while later, and those of them
/// that the last machine reports as a majority behind one router.
#[expect(clippy::disallowed_methods, reason = "the clock belongs to a run's thread")]
fn create(machines: &'static [Machine], asked: u8) -> (String, String) {
    let run = thread::Builder::new().spawn(move || {
        sinew_observe::unalign_ticks();

        let dice = Dice::new(0);
        let setup = Setup { network_ms: 1, turn: Duration::from_millis(3), ..Setup::new(&dice) };
        let mut world = World::new(dice, setup);
        for (role, router) in machines {
            let machine = world.add(*role, vec![0]);
            let router = router.map(|last| IpAddr::from([203, 0, 113, last]));
            world.locate(NodeLocation { node: id_of(machine), is_public: router.is_none(), router, is_nearby: false });
            world.start(machine);
        }
        world.wait_for(|| world.check_nodes());

        world.call(0, |node| async move { node.store().prepare("s", asked).await.unwrap() });
        world.pass(5_000..5_001);

        let mut replicas: Vec<_> = world.status().unwrap().replicas.into_iter().map(|it| it.name).collect();
        replicas.sort();

        let report = world.on(machines.len() - 1, |node| node.report());
        let reported = report["store"]["majority_site"]["nodes"].as_array().cloned().unwrap_or_default();
        let reported: Vec<_> = reported.iter().filter_map(|name| name.as_str()).collect();
        (replicas.join(" "), reported.join(" "))
    });
    run.unwrap().join().unwrap()
}

fn on(replicas: &str, behind_one_router: &str) -> (String, String) {
    (replicas.to_owned(), behind_one_router.to_owned())
}

#[test]
fn a_new_store_goes_to_the_public_node_and_to_no_lone_node() {
    assert_eq!(create(&[LAPTOP, SERVER, PHONE], 0), on("n1", ""));
}

#[test]
fn lone_nodes_get_replicas_that_were_asked_for() {
    assert_eq!(create(&[LAPTOP, SERVER, PHONE], 3), on("n0 n1 n2", ""));
}

#[test]
fn the_store_stays_on_the_laptop_if_the_public_node_refuses_it() {
    assert_eq!(create(&[LAPTOP, (Role::Gateway, None), PHONE], 0), on("n0", "n0"));
}

#[test]
fn three_nodes_of_one_site_keep_their_store_and_its_uplink_is_reported() {
    assert_eq!(create(&[OFFICE, OFFICE, OFFICE, SERVER], 0), on("n0 n1 n2", "n0 n1 n2"));
}

#[test]
fn the_further_replicas_spread_over_the_sites() {
    assert_eq!(create(&[HOME, HOME, OFFICE, OFFICE, SERVER], 0), on("n0 n2 n4", ""));
}
