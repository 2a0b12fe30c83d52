"""A new node with clients reaches none of the others. It must neither start a store nor deny that there is one."""

import random
import time

from ..rig.cluster import LOCKS, Cluster
from . import expect

LEAST_NODES = 3
# Longer than a node waits for others before it is ready alone.
ALONE_SECS = 12
NOT_FOUND = 4


def happen(cluster: Cluster, chance: random.Random) -> None:
    host = chance.choice(cluster.everyone)
    host.destroy()
    cluster.cut_off(host)
    host.start()
    time.sleep(ALONE_SECS)

    key = f"{LOCKS}/probe"
    expect(host.sinew("kv", "get", key, "--timeout=2s").returncode != NOT_FOUND, "a node that has met nobody denies a key")
    expect(host.sinew("kv", "put", key, "x", "--timeout=2s").returncode != 0, "a node that has met nobody has started a store")

    cluster.repair()
    host.wait_until_it_stores()
    cluster.settle()
