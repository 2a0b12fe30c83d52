"""Retires a machine, most often the leader, while another is free."""

import random

from ..rig.cluster import Cluster
from . import bring_up, give_place_to_spare


def happen(cluster: Cluster, chance: random.Random) -> None:
    old = chance.choice([cluster.settle(), chance.choice(cluster.hosts)])
    bring_up(cluster, cluster.spare)
    old.retire()
    give_place_to_spare(cluster, old)
