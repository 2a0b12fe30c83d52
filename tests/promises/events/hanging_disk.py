"""An fsync does not return, most often on the leader. The others must go on, and `sinew check` must blame the disk."""

import random
import time

from ..rig.cluster import Cluster
from ..rig.host import Host
from . import until
from ._fsync import fsync_fault

LEAST_NODES = 3


def blames_a_disk(host: Host) -> bool:
    health = host.check()
    return not health.ok and "disk" in health.text


def happen(cluster: Cluster, chance: random.Random) -> None:
    host = chance.choice([cluster.settle(), chance.choice(cluster.hosts)])
    other = cluster.without(host)[0]

    # In a quiet log, the third fsync has no batch: it confirms the publish and its goodbye.
    with fsync_fault(host, f"delay_enter=1000s:when={chance.choice([1, 3])}+"):
        other.wait_until_it_stores()
        until("each `sinew check` to name the hanging disk", lambda: all(map(blames_a_disk, cluster.hosts)))
        time.sleep(chance.uniform(1, 15))
        other.wait_until_it_stores()
