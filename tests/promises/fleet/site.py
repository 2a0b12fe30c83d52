"""One end of the uplink, and what its disks should have."""

import copy
import itertools
import json
import pathlib
import random
import shutil
import subprocess
import time
from dataclasses import dataclass, field
from typing import Any, Self

from suite.launcher import Node
from suite.process import Failed, Run, say

from ..history import now
from ..rig import shell
from ..rig.clock import faked_by, set_clock
from ..rig.host import PATIENCE_SECS
from ..rig.network import Network

TOPICS = {"log": "up.log", "brief": "up.brief", "jobs": "$queue.jobs.>", "orders": "down.orders"}
# Of each kind. The oldest are forgotten.
MAX_DISKS = 4
# A node takes an earlier date for a clock that was never set.
FIRST_YEAR = 2025
NUMBERS = itertools.count(1)


def sinew(*words: object, text: str = "", may_fail: bool = False) -> list[Any]:
    command = [*map(str, words), "--json"]
    try:
        done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=PATIENCE_SECS, check=False)
    except subprocess.TimeoutExpired as error:
        raise Failed(str(error)) from None

    if done.returncode != 0 and not may_fail:
        raise Failed(f"{' '.join(command[1:])}: {done.stderr.strip()}")
    return [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{")]


@dataclass
class Contents:
    # By stream: what was acknowledged here, or has been seen to arrive.
    messages: dict[str, set[str]] = field(default_factory=lambda: {name: set() for name in TOPICS})
    keys: dict[str, str] = field(default_factory=dict)
    was_created_again: bool = False


@dataclass
class Disk:
    path: pathlib.Path
    contents: Contents


class Machine(Node):
    """A node with a network and a clock of its own."""

    def __init__(self, run: Run, site: "Site", name: str, number: int) -> None:
        self.network = Network(run, number)
        self.clock = run.scratch / f"{name}.clock"
        set_clock(self.clock, 0)

        socket = f"unix://{run.scratch}/{name}.sock"
        self.client_flags = ["--server", socket, "--realm", site.realm]

        flags = [f"--listen={socket}", "--name", name]
        super().__init__(run, site.binary, site.directory / name, flags, [*self.network.inside, "env", *faked_by(self.clock)])

    def status(self) -> dict[str, Any]:
        # The exit code is 1 while a clock is wrong.
        return next(iter(sinew(self.binary, "store", *self.client_flags, may_fail=True)), {})

    def uplinks(self) -> list[Any]:
        return sinew(*self.network.inside, self.binary, "uplinks", "--admin=127.0.0.1:4600")

    def has_link(self) -> bool:
        return any(link["state"] == "up" and link.get("node") == self.name for link in self.uplinks())


class Site:
    """Its nodes stop and start together, and a `Disk` has the files of all."""

    realm: str
    # By stream: the command that creates it.
    streams: dict[str, str]
    # In years. The two ends have none in common, or they would confirm each other's.
    wrong_clocks: tuple[int, ...]

    def __init__(self, run: Run, binary: object, name: str, addresses: dict[str, int]) -> None:
        self.binary = binary
        self.name = name
        self.directory: pathlib.Path = run.scratch / "disks/fleet" / name
        self.contents = Contents()
        self.images: list[Disk] = []
        self.backups: list[Disk] = []
        self.spares: list[Disk] = []

        self.nodes = [Machine(run, self, node, number) for node, number in addresses.items()]
        # The one that gets the commands.
        self.node = self.nodes[0]
        # Of the majority of the clocks, which dates the messages.
        self.offset = 0

    def tell(self, text: str) -> None:
        say(f"{now():6.1f} s    {self.name} {text}")

    def start(self) -> Self:
        stopped = [node for node in self.nodes if not node.is_running()]
        for node in stopped:
            node.launch()

        for node in stopped:
            node.wait_until_ready()
        return self

    def drain(self) -> None:
        for node in self.nodes:
            node.process.signal("SIGTERM")

        for node in self.nodes:
            node.process.end(PATIENCE_SECS)

    def kill(self) -> None:
        for node in self.nodes:
            node.kill()

    def settle(self) -> None:
        """Waits until each node has a current replica. Commands then go to the leader."""

    def must(self, *words: object, text: str = "") -> list[Any]:
        return sinew(self.binary, *words, *self.node.client_flags, "--timeout=60s", text=text)

    def create_streams(self, *flags: str) -> None:
        self.must("stream", "create", "probe", "--keep-count=1", "--replicas", len(self.nodes), *flags)
        for command in self.streams.values():
            self.must(*command.split())
        self.settle()

    def rows(self, topic: str) -> list[Any]:
        return [row for row in self.must("sub", topic, "--from=first", "--no-follow") if "seq" in row]

    def read(self, stream: str) -> list[str]:
        return [row["payload"] for row in self.rows(TOPICS[stream])]

    def store(self, stream: str, chance: random.Random, *command: str) -> list[str]:
        payloads = [f"{stream}-{next(NUMBERS)}" for _ in range(chance.choice([1, 2, 2, 9]))]
        self.must(*(command or ("pub", TOPICS[stream], "--level=durable")), "--lines", text="\n".join(payloads) + "\n")
        self.contents.messages[stream].update(payloads)
        return payloads

    def set_clock(self, offset: int) -> None:
        """Replicas that agree on a date confirm it, and what is too old then expires. So they share only a clock that was never set."""
        year = time.gmtime(time.time() + offset).tm_year
        nodes = self.nodes if year < FIRST_YEAR or not offset else [self.node]
        self.offset = offset if nodes == self.nodes else 0

        self.tell(f"has the year {year} on {', '.join(node.name for node in nodes)}")
        for node in self.nodes:
            set_clock(node.clock, offset if node in nodes else 0)

    def add_disk(self, disks: list[Disk]) -> pathlib.Path:
        if len(disks) > MAX_DISKS:
            shutil.rmtree(disks.pop(0).path)

        disks.append(Disk(self.directory.with_name(f"disk-{next(NUMBERS)}"), copy.deepcopy(self.contents)))
        self.tell(f"is copied to {disks[-1].path.name}")
        return disks[-1].path

    def copy_disk(self, disks: list[Disk]) -> None:
        shell("cp", "-a", "--sparse=always", self.directory, self.add_disk(disks))

    def back_up(self) -> None:
        self.settle()
        self.must("store", "backup", self.add_disk(self.backups), "--data-dir", self.node.directory)

    def restore(self, backup: Disk) -> None:
        self.tell(f"gets {backup.path.name} on {self.node.name}")
        for node in self.nodes:
            shutil.rmtree(node.directory / "store")

        shell("cp", "-a", "--sparse=always", backup.path / "store", self.node.directory / "store")
        self.contents = copy.deepcopy(backup.contents)

    def load(self, disk: Disk) -> None:
        self.tell(f"gets {disk.path.name}")
        shutil.rmtree(self.directory)
        shell("cp", "-a", "--sparse=always", disk.path, self.directory)
        self.contents = copy.deepcopy(disk.contents)

    def wipe(self) -> None:
        shutil.rmtree(self.directory)
        self.contents = Contents()
