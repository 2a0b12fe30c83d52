"""Starts new workers and providers, and stops the old ones with SIGTERM."""

import random

from ..events import until
from ..rig.cluster import Cluster


def happen(cluster: Cluster, chance: random.Random) -> None:
    for deployment in cluster.deployments:
        deployment.set()

    until("the new workers and providers", lambda: not any(deployment.is_set() for deployment in cluster.deployments))
