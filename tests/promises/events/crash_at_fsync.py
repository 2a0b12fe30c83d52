"""Kills the leader between a write and its fsync."""

import random

from ..rig.cluster import Cluster
from . import until
from ._fsync import fsync_fault


def happen(cluster: Cluster, chance: random.Random) -> None:
    leader = cluster.settle()
    with fsync_fault(leader, f"signal=KILL:when={chance.randint(1, 200)}"):
        until("the crash", lambda: not leader.is_running())

    leader.kill()
    leader.start()
