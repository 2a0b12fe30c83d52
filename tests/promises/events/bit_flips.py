"""Flips a bit in one kind of a replica's files, or in all. The replica must mend them, or copy the log."""

import pathlib
import random
import time

from ..rig.cluster import Cluster
from ..rig.host import PATIENCE_SECS

LEAST_NODES = 3
MENDED_IN_PLACE = ["vote", "state-a"]
COPIED = ["*.log", "state-?", "*"]


def flip(path: pathlib.Path, chance: random.Random) -> None:
    with path.open("r+b") as file:
        # The rest of a file may be unused.
        if start := bytearray(file.read(80 if path.name == "vote" else 2000)):
            start[chance.randrange(len(start))] ^= 1 << chance.randrange(8)
            file.seek(0)
            file.write(start)


def happen(cluster: Cluster, chance: random.Random) -> None:
    host = chance.choice(cluster.hosts)
    pattern = chance.choice(MENDED_IN_PLACE + COPIED)
    host.kill()

    host.tell(f"has flipped bits in {pattern}")
    for path in sorted(host.files.glob(pattern)):
        flip(path, chance)

    host.start()
    host.process.wait_for("copying the log" if pattern in COPIED else "the replica has started", PATIENCE_SECS)
    # The leader shows the old replica as up for two more seconds.
    time.sleep(2)
