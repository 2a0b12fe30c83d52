"""Restarts each node as soon as the one before is ready, as the manual says."""

import random

from ..rig.cluster import Cluster


def happen(cluster: Cluster, chance: random.Random) -> None:
    for host in chance.sample(cluster.everyone, len(cluster.everyone)):
        host.drain()
        host.start()
        host.wait_for_readyz()
