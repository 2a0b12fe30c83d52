"""The leader's clock or all clocks jump, and stay wrong through an election. A message that is kept for 30 minutes must not expire."""

import random
import time

from ..rig.clock import YEAR_SECS, faked_by, set_clock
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
    for host in cluster.hosts:
        set_clock(host.disk.path / "clock", 0)
        restart_with(cluster, host, faked_by(host.disk.path / "clock"))

    leader = cluster.settle()
    kept = leader.must("pub", "probe.a", "x", "--level=durable")[0]["seq"]
    offset = chance.choice([3600, -3600, 10 * YEAR_SECS, -3 * YEAR_SECS])
    wrong = [leader] if chance.random() < 0.4 else cluster.hosts
    for host in wrong:
        host.tell(f"has its clock at {offset:+} s")
        set_clock(host.disk.path / "clock", offset)
    leader.process.wait_for("a health check fails.*clock", PATIENCE_SECS)
    time.sleep(2)

    leader.pause(1.5)
    cluster.settle().wait_until_it_stores()

    for host in wrong:
        set_clock(host.disk.path / "clock", 0)
    time.sleep(2)

    # The library makes each reading of a clock slow.
    for host in cluster.hosts:
        restart_with(cluster, host, [])

    expect(leader.must("stream", "info", "probe")[0]["first_seq"] <= kept, f"a clock at {offset:+} s has expired messages")
