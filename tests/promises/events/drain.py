"""Drains one node, most often the leader, and starts it again a little later."""

import random
import time

from ..rig.cluster import Cluster


def happen(cluster: Cluster, chance: random.Random) -> None:
    host = chance.choice([cluster.settle(), chance.choice(cluster.everyone)])
    host.drain()

    time.sleep(chance.uniform(1, 5))
    host.start()
