"""Stops all nodes together, and starts one of them long before the others."""

import concurrent.futures
import random
import time

from ..rig.cluster import Cluster
from ..rig.host import Host

LEAST_NODES = 3
# Longer than a node lets its clients wait for an election.
ALONE_SECS = 12


def happen(cluster: Cluster, chance: random.Random) -> None:
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(Host.drain, cluster.everyone))

    early = chance.choice(cluster.everyone)
    early.launch()
    time.sleep(ALONE_SECS)

    cluster.start(cluster.others(early))
    early.wait_until_ready()
