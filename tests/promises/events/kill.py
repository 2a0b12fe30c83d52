"""Kills as many nodes as may fail, up to three times in a row. The leader is among the first victims."""

import random
import time

from ..rig.cluster import Cluster

LEAST_NODES = 3


def happen(cluster: Cluster, chance: random.Random) -> None:
    for turn in range(chance.randint(1, 3)):
        leader = cluster.settle()
        victims = chance.sample(cluster.without(leader), len(cluster.hosts) // 2)
        if turn % 2 == 0:
            victims[0] = leader

        for host in victims:
            host.kill()

        time.sleep(chance.uniform(0, 6))
        cluster.start(victims)
