"""Cuts one node off from the others, most often the leader. Its clients still reach it."""

import random
import time

from ..history import now
from ..rig.cluster import Cluster
from . import LONG_FAULT_SECS, expect

LEAST_NODES = 3


def happen(cluster: Cluster, chance: random.Random) -> None:
    alone = chance.choice([cluster.settle(), chance.choice(cluster.everyone)])
    cluster.cut_off(alone)
    end = now() + LONG_FAULT_SECS

    expect(not alone.can_store(), "the minority has acknowledged a publish")
    cluster.without(alone)[0].wait_until_it_stores()

    time.sleep(max(0, end - now()))
    cluster.repair()
