//! A few seconds after the last fault, all live nodes know each other and their exact state, and this stays true.

use std::time::Duration;

use super::Invariant;
use crate::world::World;

pub(super) struct Converged;

/// The time allowed after the last fault. It is longer with 20 % loss, and after a crash, which may have to be detected
/// again once a partition heals.
pub(crate) fn patience(world: &World) -> Duration {
    let crashed =
        world.nodes.iter().filter_map(|node| node.ended).any(|(at, _)| world.now < at + Duration::from_secs(30));
    let healing = if world.net.loss > 0.1 { 9 } else { 5 };
    Duration::from_secs(if crashed { 10 } else { healing })
}

impl Invariant for Converged {
    fn name(&self) -> &'static str {
        "converged after the last fault"
    }

    fn look(&mut self, world: &World) -> Result<(), String> {
        if world.calm() < patience(world) || world.changed_within(Duration::from_secs(2)) {
            return Ok(());
        }
        world.unconverged().map_or(Ok(()), Err)
    }
}
