"""Each fsync takes two seconds. On a follower that must disturb nobody, and a leader must hand over."""

import random
import time

from ..rig.cluster import Cluster
from . import expect, until
from ._fsync import fsync_fault

LEAST_NODES = 3
SLOW = "delay_enter=2000000"


def bears_slow_follower(cluster: Cluster, chance: random.Random) -> bool:
    leader = cluster.settle()
    term = leader.status().get("term")
    with fsync_fault(chance.choice(cluster.without(leader)), SLOW):
        time.sleep(6)
        return leader.can_store() and leader.status().get("term") == term


def happen(cluster: Cluster, chance: random.Random) -> None:
    # A busy machine can have the same effects, but not every time.
    expect(any(bears_slow_follower(cluster, chance) for _ in range(3)), "a slow follower delays publishes or causes elections")

    leader = cluster.settle()
    follower = cluster.without(leader)[0]
    with fsync_fault(leader, SLOW):
        until("a slow leader to hand over", lambda: follower.status().get("leader") not in (None, leader.name))
