"""Nothing fails until `sinew check` is OK on every node, or ought to be. Every run ends with this."""

import random
import time

from ..checks.health_returns import WELL_AGAIN_SECS
from ..history import now
from ..rig.cluster import Cluster


def happen(cluster: Cluster, chance: random.Random) -> None:
    history = cluster.history
    began = now()
    waiting = {health.node for health in history.health}
    while waiting and now() < began + WELL_AGAIN_SECS + 10:
        time.sleep(0.5)
        waiting -= {health.node for health in history.health if health.ok and health.began > began}
