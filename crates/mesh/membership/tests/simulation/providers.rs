//! Every node learns of every node that has a service.

use std::time::Duration;

use sinew_membership::{Key, MembershipConfig, ServiceSummary, Value};

use crate::world::World;
use crate::world::net::Net;

const NODES: usize = 300;

#[test]
#[ignore = "slow"]
fn three_hundred_nodes_with_a_provider_each_all_find_all() {
    let net = Net { loss: 0.01, duplicates: 0.0, delay: (50, 5_000), cuts: Default::default() };
    let mut world = World::new(1, NODES, net, MembershipConfig::new("simulated"));
    let service = Key::Service("cache.flush".to_owned());
    for node in 0..NODES {
        world.start(node, if node == 0 { &[] } else { &[0] });
        world.set(node, service.clone(), Some(Value::Service(ServiceSummary { instances: 1 })));
    }

    let fewest_found = |world: &World| {
        let views = world.nodes.iter().map(|node| node.view.values());
        views.map(|view| view.filter(|seen| seen.keys.contains_key(&service)).count()).min()
    };
    while fewest_found(&world) != Some(NODES - 1) {
        assert!(world.elapsed() < Duration::from_secs(15), "a node has found only {:?}", fewest_found(&world));
        world.run(Duration::from_millis(500));
    }
}
