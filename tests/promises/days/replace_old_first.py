"""Replaces every machine. The new one starts when the old one has stopped."""

import random

from ..rig.cluster import Cluster
from . import bring_up, give_place_to_spare


def happen(cluster: Cluster, chance: random.Random) -> None:
    for old in chance.sample(cluster.hosts, len(cluster.hosts)):
        old.drain()
        bring_up(cluster, cluster.spare)
        give_place_to_spare(cluster, old)
