"""Kills worker processes of `python-jobs` and `python-bank`, which start them again, and pauses one. The nodes stay up."""

import random
import time

from ..history import now
from ..rig.cluster import TELLER_ACK_WAIT_SECS, Cluster


def happen(cluster: Cluster, chance: random.Random) -> None:
    if cluster.tellers:
        paused = cluster.tellers[0]
        paused.signal("SIGSTOP")
        # Its jobs go to the other one.
        time.sleep(TELLER_ACK_WAIT_SECS + random.uniform(0, 2))
        paused.signal("SIGCONT")
        cluster.tellers[1].child.kill()

    for _ in range(chance.randint(1, 3)):
        time.sleep(chance.uniform(0, 2))
        if running := [worker.child for worker in cluster.workers.values() if worker.child.poll() is None]:
            cluster.history.jobs.kills.append(now())
            victim = chance.choice(running)
            victim.kill()
            victim.wait()
