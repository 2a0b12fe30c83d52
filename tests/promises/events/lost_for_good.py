"""A node is destroyed, most often the leader. A free node must take its replica without a command.

Its clients need a node in the end. So a new one gets its address, and takes the replica when the free node leaves.
"""

import random

from ..rig.cluster import Cluster

LEAST_NODES = 3


def happen(cluster: Cluster, chance: random.Random) -> None:
    lost = chance.choice([cluster.settle(), chance.choice(cluster.hosts)])
    cluster.spare.start()
    lost.destroy()
    cluster.settle([*cluster.without(lost), cluster.spare])

    lost.start()
    cluster.spare.drain()
    cluster.spare.erase()
    cluster.settle()
