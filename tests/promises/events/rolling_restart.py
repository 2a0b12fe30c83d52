"""Restarts each node as soon as the one before is ready, as the manual says."""

import random

from ..rig.cluster import Cluster
from ..rig.host import Host
from . import until


def restart(host: Host) -> None:
    host.drain()
    host.start()
    until(f"{host.name} to be ready", lambda: host.admin("healthcheck").returncode == 0)


def happen(cluster: Cluster, chance: random.Random) -> None:
    for host in chance.sample(cluster.hosts, len(cluster.hosts)):
        restart(host)
