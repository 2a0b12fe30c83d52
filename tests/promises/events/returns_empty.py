"""A node returns with an empty disk, and so as a stranger. It must start no store, and get a replica without a command."""

import random

from ..rig.cluster import Cluster

LEAST_NODES = 3


def happen(cluster: Cluster, chance: random.Random) -> None:
    host = chance.choice([cluster.settle(), chance.choice(cluster.everyone)])
    host.destroy()

    host.start()
    cluster.settle()
