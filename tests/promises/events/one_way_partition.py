"""The leader hears nobody, or nobody hears it."""

import random
import time

from ..rig.cluster import Cluster
from . import expect

LEAST_NODES = 3


def happen(cluster: Cluster, chance: random.Random) -> None:
    leader = cluster.settle()
    others = cluster.others(leader)
    if chance.random() < 0.5:
        leader.drop_packets_from(others)
    else:
        for host in others:
            host.drop_packets_from([leader])

    expect(not leader.can_store(), "the minority has acknowledged a publish")
    others[0].wait_until_it_stores()

    time.sleep(chance.uniform(1, 10))
    cluster.repair()
