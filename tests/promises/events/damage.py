"""Damages a file of one replica while only the leader also has its last batches, and lets the other two meet first."""

import os
import pathlib
import random
import shutil
import time

from ..rig import shell
from ..rig.cluster import Cluster
from ..rig.host import Host

LEAST_NODES = 3


def damage_file(host: Host, earlier: pathlib.Path, chance: random.Random) -> None:
    files = sorted(path for path in host.files.iterdir() if path.name != "ballast")
    path = chance.choice([max(host.files.glob("*.log")), chance.choice(files)])
    kind = chance.choice(["truncated", "zeroed", "deleted"] + ["set back"] * (earlier / path.name).exists())
    host.tell(f"has {path.name} {kind}")

    if kind == "deleted":
        path.unlink()
    elif kind == "set back":
        shutil.copyfile(earlier / path.name, path)
    else:
        size = path.stat().st_size
        used = len(path.read_bytes().rstrip(b"\0"))
        start = max(0, used - chance.randint(1, chance.choice([200, 8192, used + 1])))
        os.truncate(path, start)
        os.truncate(path, size if kind == "zeroed" else start)


def take_away(cluster: Cluster, host: Host, chance: random.Random) -> None:
    if chance.random() < 0.5:
        host.drop_packets_from(cluster.others(host))
    else:
        host.kill()


def happen(cluster: Cluster, chance: random.Random) -> None:
    leader = cluster.settle()
    victim, absent = chance.sample(cluster.without(leader), 2)
    earlier = cluster.run.scratch / "earlier"
    victim.kill()
    shell("cp", "-r", "--sparse=always", victim.files, earlier)
    victim.start()
    cluster.settle()

    take_away(cluster, absent, chance)
    time.sleep(chance.uniform(1, 3))
    victim.kill()
    take_away(cluster, leader, chance)
    damage_file(victim, earlier, chance)
    shutil.rmtree(earlier)

    absent.network.heal()
    cluster.start([host for host in (absent, victim) if not host.is_running()])
    time.sleep(chance.uniform(2, 5))

    cluster.repair()
    leader.wait_until_it_stores()
