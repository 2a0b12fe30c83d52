"""A delete frees disks that the log itself has filled. A replica that was down meanwhile must copy files."""

import random

from ..rig.cluster import Cluster
from ..rig.host import PATIENCE_SECS
from . import until

LEAST_NODES = 3


def happen(cluster: Cluster, chance: random.Random) -> None:
    leader = cluster.settle()
    absent = chance.choice(cluster.without(leader))
    absent.kill()

    payload = cluster.run.scratch / "payload"
    payload.write_bytes(chance.randbytes(512 << 10))
    leader.must("stream", "create", "bulk", "--topics=bulk")
    until("full disks", lambda: "disk" in leader.sinew("pub", "bulk", "--file", payload, "--count=20", "--level=durable").stderr)

    leader.must("stream", "rm", "bulk")
    leader.wait_until_it_stores()

    absent.start()
    absent.process.wait_for("copying the log", PATIENCE_SECS)
