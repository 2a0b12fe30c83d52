"""A delete frees disks that the log itself has filled. A replica that was down meanwhile must copy files."""

import random

from ..rig.cluster import Cluster
from ..rig.host import PATIENCE_SECS
from . import expect

LEAST_NODES = 3


def happen(cluster: Cluster, chance: random.Random) -> None:
    leader = cluster.settle()
    absent = chance.choice(cluster.without(leader))
    absent.kill()

    payload = cluster.run.scratch / "payload"
    payload.write_bytes(chance.randbytes(512 << 10))
    leader.must("stream", "create", "bulk", "--topics=bulk")
    # Bounded by bytes, four times a disk, because the time depends on the machine.
    attempts = (leader.sinew("pub", "bulk", "--file", payload, "--count=20", "--level=durable") for _ in range(100))
    expect(any("disk" in done.stderr and "full" in done.stderr for done in attempts), "the disks have not become full")

    leader.must("stream", "rm", "bulk")
    leader.wait_until_it_stores()

    absent.start()
    absent.process.wait_for("copying the log", PATIENCE_SECS)
