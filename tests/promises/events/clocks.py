"""The leader's clock jumps, and stays wrong through an election. A message that is kept for 30 minutes must not expire."""

import glob
import random
import time

from ..rig.cluster import Cluster
from ..rig.host import PATIENCE_SECS, Host
from . import expect

LEAST_NODES = 3


def restart_with(cluster: Cluster, host: Host, environment: list[str]) -> None:
    host.prefix = [*host.network.inside, "env", *environment]
    host.kill()
    host.start()
    cluster.settle()


def happen(cluster: Cluster, chance: random.Random) -> None:
    libraries = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    expect(libraries, "libfaketime is not installed")

    faked = [f"LD_PRELOAD={libraries[0]}", "FAKETIME_CACHE_DURATION=1", "FAKETIME_DONT_FAKE_MONOTONIC=1"]
    for host in cluster.hosts:
        (host.disk.path / "clock").write_text("+0")
        restart_with(cluster, host, [*faked, f"FAKETIME_TIMESTAMP_FILE={host.disk.path}/clock"])

    leader = cluster.settle()
    kept = leader.must("pub", "probe.a", "x", "--level=durable")[0]["seq"]
    offset = chance.choice(["+1h", "+10y", "-1h"])
    leader.tell(f"has its clock at {offset}")
    (leader.disk.path / "clock").write_text(offset)
    leader.process.wait_for("a health check fails.*clock", PATIENCE_SECS)
    time.sleep(2)

    leader.pause(1.5)
    cluster.settle().wait_until_it_stores()
    expect(leader.must("stream", "info", "probe")[0]["first_seq"] <= kept, f"a clock at {offset} has expired messages")

    (leader.disk.path / "clock").write_text("+0")
    time.sleep(2)

    # The library makes each reading of a clock slow.
    for host in cluster.hosts:
        restart_with(cluster, host, [])
