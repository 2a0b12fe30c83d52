"""Replaces every machine. The old one gets SIGTERM as soon as the new one is ready."""

import random

from ..rig.cluster import Cluster
from . import bring_up, give_place_to_spare


def happen(cluster: Cluster, chance: random.Random) -> None:
    for old in chance.sample(cluster.hosts, len(cluster.hosts)):
        bring_up(cluster, cluster.spare)
        old.drain()
        give_place_to_spare(cluster, old)
