"""Replaces every machine, also the gateway, by one with a new address. A supervisor restarts each node that has retired.

The old machines are deleted only at the end. Then the join file names no machine that exists, so the operator writes a new one.
"""

import random

from ..events import expect
from ..rig.cluster import Cluster
from . import bring_up

# The SDK uses an address that it has learned only if it can verify the node there.
NEEDS_LOGINS = True


def happen(cluster: Cluster, chance: random.Random) -> None:
    assert cluster.realm
    retired = chance.sample(cluster.everyone, len(cluster.everyone))
    for old in retired:
        new = cluster.make_successor(old)
        new.flags.append("--set=store.expected=true")
        bring_up(cluster, new)
        cluster.balancer.add(new)

        old.retire()
        cluster.exchange(old, new)
        # As Kubernetes does, or systemd with `Restart=always`.
        old.start()

    replicas = {replica["node"] for replica in cluster.hosts[0].must("store")[0]["replicas"]}
    for old in retired:
        expect(old.life.id not in replicas, f"{old.name} has retired, but has a replica again")

    for old in retired:
        node = old.life.id
        old.drain()
        cluster.delete(old)
        # It has returned after its retirement, so a later revocation would expect it again.
        cluster.hosts[0].forget(node)

    # The clients were given the spare's address too, and must not find a later node there.
    unused = cluster.spare
    cluster.exchange(unused, cluster.make_successor(unused))
    cluster.delete(unused)
    cluster.balancer.add(cluster.spare)

    cluster.realm.renew_join_file([host.ip for host in cluster.hosts], cluster.hosts[0].server)
