"""Freezes the leader through an election, a few times. When it goes on, it still takes itself for the leader."""

import random
import time

from ..rig.cluster import Cluster

LEAST_NODES = 3


def happen(cluster: Cluster, chance: random.Random) -> None:
    for _ in range(3):
        cluster.settle().pause(chance.uniform(1.5, 3))
        time.sleep(1)
