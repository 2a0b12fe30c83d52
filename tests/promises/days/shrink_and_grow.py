"""Retires a machine while none is free, and goes back to three replicas."""

import random

from ..rig.cluster import Cluster
from . import bring_up, give_place_to_spare


def happen(cluster: Cluster, chance: random.Random) -> None:
    old = chance.choice([cluster.settle(), chance.choice(cluster.hosts)])
    old.retire()
    leader = cluster.settle(cluster.without(old))

    bring_up(cluster, cluster.spare)
    leader.must("store", "want", 3)
    give_place_to_spare(cluster, old)
