"""Kills a node that is cut off. If it has acknowledged messages that were only in its queue, they are lost now."""

import random
import time

from ..rig.cluster import Cluster

LEAST_NODES = 3


def happen(cluster: Cluster, chance: random.Random) -> None:
    alone = chance.choice(cluster.everyone)
    cluster.cut_off(alone)
    time.sleep(chance.uniform(3, 10))

    alone.kill()
    cluster.repair()
