"""Kills worker processes of `python-jobs`, which starts them again. The nodes stay up."""

import random
import time

from ..history import now
from ..rig.cluster import Cluster

NEEDS_NEW_NODES = True


def happen(cluster: Cluster, chance: random.Random) -> None:
    for _ in range(chance.randint(1, 3)):
        time.sleep(chance.uniform(0, 2))
        if running := [worker.child for worker in cluster.workers.values() if worker.child.poll() is None]:
            cluster.history.jobs.kills.append(now())
            victim = chance.choice(running)
            victim.kill()
            victim.wait()
