"""All replicas but one are down for longer than any request waits. The nodes that stay up must keep their plain publishes."""

import random
import time

from ..rig.cluster import Cluster
from . import LONG_FAULT_SECS

LEAST_NODES = 3


def happen(cluster: Cluster, chance: random.Random) -> None:
    victims = cluster.without(chance.choice(cluster.hosts))
    for host in victims:
        host.kill()

    time.sleep(LONG_FAULT_SECS)
    cluster.start(victims)
