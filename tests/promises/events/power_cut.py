"""The leader, or every node, loses its power, and with it all that was not synced."""

import random

from ..rig.cluster import Cluster
from . import expect

NEEDS_IMAGES = True


def happen(cluster: Cluster, chance: random.Random) -> None:
    victims = chance.choice([[cluster.settle()], cluster.hosts, cluster.hosts])
    for host in victims:
        host.process.signal("SIGKILL")

    for host in victims:
        host.kill()
        control = host.disk.path / "unsynced"
        control.write_text("x")

        host.disk.cut_power()
        expect(not control.exists() or control.read_text() != "x", "the power cut has kept an unsynced write")
        control.unlink(missing_ok=True)

    cluster.start(victims)
