"""Deletes all files of one replica, which must copy the log."""

import random
import shutil
import time

from ..rig.cluster import Cluster
from ..rig.host import PATIENCE_SECS

LEAST_NODES = 3


def happen(cluster: Cluster, chance: random.Random) -> None:
    host = chance.choice(cluster.hosts)
    host.kill()
    shutil.rmtree(host.files)

    host.start()
    host.process.wait_for("copying the log", PATIENCE_SECS)
    # The leader shows the old replica as up for two more seconds.
    time.sleep(2)
