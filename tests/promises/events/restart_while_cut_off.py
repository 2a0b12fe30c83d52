"""A node restarts while it is cut off. Its clients publish and call before it has met the subscribers and providers."""

import random
import time

from ..history import now
from ..rig.cluster import Cluster
from . import until

LEAST_NODES = 3


def happen(cluster: Cluster, chance: random.Random) -> None:
    alone = chance.choice(cluster.everyone)
    chance.choice([alone.drain, alone.kill])()
    cluster.cut_off(alone)
    began = now()
    alone.start()

    if writes := cluster.history.live_writes:
        until("a live publish", lambda: any(one.node == alone.name and one.sent > began and one.outcome == "acknowledged" for one in writes))

    time.sleep(chance.uniform(2, 8))
    cluster.repair()
