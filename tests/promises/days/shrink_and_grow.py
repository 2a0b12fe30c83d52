"""Retires a machine while none is free. With a new one, the store grows again by itself."""

import random

from ..rig.cluster import Cluster
from . import bring_up, give_place_to_spare


def happen(cluster: Cluster, chance: random.Random) -> None:
    old = chance.choice([cluster.settle(), chance.choice(cluster.hosts)])
    old.retire()
    cluster.settle(cluster.without(old))

    bring_up(cluster, cluster.spare)
    give_place_to_spare(cluster, old)
