"""The leaf, which is one node."""

import random
from typing import Any

from suite.process import Run

from .site import TOPICS, Site


class Leaf(Site):
    realm = "default"
    wrong_clocks = (-3, -1, 1, 10)
    # Nothing listens there.
    NO_HUB = "--hub=quic://127.0.0.1:4999"

    def __init__(self, run: Run, binary: object) -> None:
        super().__init__(run, binary, "leaf", {"leaf": 100})
        self.node.flags += ["--mesh=off", "--uplink", run.scratch / "leaf.id"]
        self.streams = {
            "log": "stream create log --topics=up.log --keep=1d --to-hub",
            "brief": "stream create brief --topics=up.brief --keep-count=5 --to-hub",
            "jobs": "queue create jobs --to-hub",
            "orders": "stream create orders --topics=down.orders --keep=1d --from-hub",
            "config": "kv create config --from-hub",
        }

    def write(self, chance: random.Random) -> list[str]:
        """Returns what the leaf may delete once the hub has it."""
        self.store("log", chance, "pub", TOPICS["log"], "--level=durable", *chance.choice([[], ["--ttl=12h"]]))
        return self.store("brief", chance) + self.store("jobs", chance, "queue", "push", "jobs")

    def is_online(self) -> bool:
        return self.NO_HUB not in self.node.flags

    def set_online(self, is_online: bool) -> None:
        if is_online != self.is_online():
            self.tell("goes online" if is_online else "goes offline")
            self.drain()
            self.node.flags = [flag for flag in self.node.flags if flag != self.NO_HUB] + [self.NO_HUB] * (not is_online)
            self.start()

    def copies(self) -> dict[str, Any]:
        return {row["stream"]: row for link in self.node.uplinks() for row in link["copies"]}
