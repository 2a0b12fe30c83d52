"""An fsync of the leader fails. Its replica must stop until the node is restarted."""

import random

from ..rig.cluster import Cluster
from ..rig.host import PATIENCE_SECS
from . import expect
from ._fsync import fsync_fault


def happen(cluster: Cluster, chance: random.Random) -> None:
    leader = cluster.settle()
    with fsync_fault(leader, "error=EIO:when=5"):
        leader.process.wait_for("the replica has stopped.*fsync", PATIENCE_SECS)

    if others := cluster.without(leader):
        others[0].wait_until_it_stores()
    else:
        expect(not leader.can_store(), "a publish was acknowledged after a failed fsync")

    leader.kill()
    leader.start()
