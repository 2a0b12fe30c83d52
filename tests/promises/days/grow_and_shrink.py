"""Goes from three replicas to five, and retires an old and a new one."""

import random

from ..rig.cluster import Cluster
from . import bring_up, give_place_to_spare


def happen(cluster: Cluster, chance: random.Random) -> None:
    fifth = cluster.machines[-1]
    bring_up(cluster, cluster.spare)
    bring_up(cluster, fifth)
    cluster.hosts[0].must("store", "want", 5)
    cluster.settle([*cluster.hosts, cluster.spare, fifth])

    old = chance.choice(cluster.hosts)
    for host in chance.sample([old, fifth], 2):
        host.retire()

    cluster.spare.must("store", "want", 3)
    fifth.erase()
    give_place_to_spare(cluster, old)
