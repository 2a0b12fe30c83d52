"""Kills the leader with so many others that no majority is left, or with all."""

import random
import time

from ..rig.cluster import Cluster


def happen(cluster: Cluster, chance: random.Random) -> None:
    leader = cluster.settle()
    others = cluster.without(leader)
    victims = [leader, *chance.sample(others, chance.choice([len(others) // 2, len(others)]))]
    for host in victims:
        host.kill()

    time.sleep(chance.uniform(0, 5))
    cluster.start(victims)
