//! What operators do on ordinary days.

use crate::StoreRequest;
use crate::simulation::mesh::name_of;
use crate::simulation::node::Role;
use crate::simulation::world::World;

/// A rolling update, which waits only for readiness.
pub(super) fn restart_each(world: &mut World) {
    for machine in world.dice.shuffled(world.all()) {
        world.stir();
        world.drain(&[machine]);
        world.pass(0..3_000);

        world.start(machine);
        world.wait_until_ready(machine);
    }
}

pub(super) fn move_replica(world: &mut World) {
    let old = world.replicas()[0];
    let new = world.launch(Role::Server);
    world.recover();

    let replace = StoreRequest::Replace { old: name_of(old), new: name_of(new) };
    world.command(world.dice.pick(&world.all()), &replace).unwrap();
    world.recover();

    world.drain(&[old]);
    world.discard(old);
}
