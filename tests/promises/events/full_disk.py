"""Another program fills the leader's disk, and then all disks. Reads and deletes must go on."""

import random
import time

from ..rig.cluster import BUCKET, Cluster
from . import LONG_FAULT_SECS, expect, until


def happen(cluster: Cluster, chance: random.Random) -> None:
    first = cluster.settle()
    key = f"{BUCKET}/probe"
    first.must("kv", "put", key, "older")
    first.tell("has a full disk")
    first.disk.fill()

    if others := cluster.without(first):
        until("a full leader to hand over", lambda: first.status().get("leader") not in (None, first.name))
        first.wait_until_it_stores()
        first.must("kv", "put", key, "newer")
        expect(first.must("kv", "get", key)[0]["value"] == "newer", "a full follower has returned an old value")

    for host in others:
        host.tell("has a full disk")
        host.disk.fill()

    until("an error that names the full disks", lambda: "full" in first.probe().stderr)
    first.must("kv", "get", key)
    first.must("kv", "delete", key)

    time.sleep(LONG_FAULT_SECS)
    cluster.repair()
