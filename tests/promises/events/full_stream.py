"""The clients' stream reaches a limit at which it refuses messages, until the limit is lifted."""

import random
import time

from ..rig.cluster import FILLER, STREAM, Cluster
from . import LONG_FAULT_SECS, until

# A limit that the stream has passed meanwhile would remove messages. So it is set far ahead, and the room is then filled.
ROOM = 3000


def happen(cluster: Cluster, chance: random.Random) -> None:
    leader = cluster.settle()

    def count() -> int:
        return int(leader.must("stream", "info", STREAM)[0]["messages"])

    def fill() -> bool:
        # Not all of the room, because a run of messages that does not fit is refused whole.
        if room := limit - count():
            leader.sinew("pub", *FILLER, "--level=durable", "--count", max(1, room * 9 // 10))
        return not room

    limit = count() + ROOM
    leader.must("stream", "set", STREAM, "--full=refuse", "--keep-count", limit)
    try:
        until("a full stream", fill)
        leader.tell("has a full stream")
        time.sleep(LONG_FAULT_SECS)
    finally:
        leader.must("stream", "set", STREAM, "--keep-count=unlimited")
