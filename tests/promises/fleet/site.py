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
from typing import Any

from suite.launcher import Node
from suite.process import Failed, Run, say

from ..history import now
from ..rig import shell
from ..rig.clock import faked_by, set_clock
from ..rig.host import PATIENCE_SECS

TOPICS = {"log": "up.log", "brief": "up.brief", "jobs": "$queue.jobs.>", "orders": "down.orders"}
# Of each kind. The oldest are forgotten.
MAX_DISKS = 4
NUMBERS = itertools.count(1)


def sinew(binary: object, *words: object, text: str = "") -> list[Any]:
    command = [str(binary), *map(str, words), "--json"]
    try:
        done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=PATIENCE_SECS, check=False)
    except subprocess.TimeoutExpired as error:
        raise Failed(str(error)) from None

    if done.returncode != 0:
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


class Site(Node):
    realm: str
    port: int
    # By stream: the command that creates it.
    streams: dict[str, str]
    # In years. The two ends have none in common, or they would confirm each other's.
    wrong_clocks: tuple[int, ...]

    def __init__(self, run: Run, binary: object, name: str) -> None:
        self.server = f"unix://{run.scratch}/{name}.sock"
        self.admin = f"--admin=127.0.0.1:{self.port + 200}"
        self.clock = run.scratch / f"{name}.clock"
        self.contents = Contents()
        self.images: list[Disk] = []
        self.backups: list[Disk] = []
        self.spares: list[Disk] = []

        flags = [f"--listen={self.server}", f"--listen=quic://127.0.0.1:{self.port}", self.admin, "--name", name]
        super().__init__(run, binary, run.scratch / "disks/fleet" / name, flags, ["env", *faked_by(self.clock)])
        self.offset = 0
        set_clock(self.clock, 0)

    def tell(self, text: str) -> None:
        say(f"{now():6.1f} s    {self.name} {text}")

    def must(self, *words: object, text: str = "") -> list[Any]:
        return sinew(self.binary, *words, "--server", self.server, "--realm", self.realm, "--timeout=60s", text=text)

    def create_streams(self) -> None:
        for command in [*self.streams.values(), "stream create probe --keep-count=1"]:
            self.must(*command.split())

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
        self.offset = offset
        self.tell(f"has its clock in {time.gmtime(time.time() + offset).tm_year}")
        set_clock(self.clock, offset)

    def add_disk(self, disks: list[Disk]) -> pathlib.Path:
        if len(disks) > MAX_DISKS:
            shutil.rmtree(disks.pop(0).path)

        disks.append(Disk(self.directory.with_name(f"disk-{next(NUMBERS)}"), copy.deepcopy(self.contents)))
        self.tell(f"is copied to {disks[-1].path.name}")
        return disks[-1].path

    def copy_disk(self, disks: list[Disk]) -> None:
        shell("cp", "-a", "--sparse=always", self.directory, self.add_disk(disks))

    def back_up(self) -> None:
        sinew(self.binary, "store", "backup", self.add_disk(self.backups), "--data-dir", self.directory)

    def load(self, disk: Disk, part: str = "") -> None:
        self.tell(f"gets {disk.path.name}")
        shutil.rmtree(self.directory / part)
        shell("cp", "-a", "--sparse=always", disk.path / part, self.directory / part)
        self.contents = copy.deepcopy(disk.contents)

    def wipe(self) -> None:
        shutil.rmtree(self.directory)
        self.contents = Contents()


class Hub(Site):
    realm = "fleet"
    port = 4400
    wrong_clocks = (-4, 2, 20)

    def __init__(self, run: Run, binary: object) -> None:
        super().__init__(run, binary, "hub")
        self.streams = {
            "log": "stream create log --topics=up.log --keep=1d",
            "brief": "stream create brief --topics=up.brief",
            "jobs": "queue create jobs",
            "orders": "stream create orders --topics=down.orders --keep=1d",
            "config": "kv create config",
        }

    def wipe(self) -> None:
        """It keeps its identity and the access list."""
        shutil.rmtree(self.directory / "store")
        self.contents = Contents()

    def write(self, chance: random.Random) -> None:
        self.store("orders", chance)

        key = chance.choice("abcd")
        self.contents.keys[key] = f"{key}-{next(NUMBERS)}"
        self.must("kv", "put", f"config/{key}", self.contents.keys[key])


class Leaf(Site):
    realm = "default"
    port = 5400
    wrong_clocks = (-3, -1, 1, 10)
    # Nothing listens there.
    NO_HUB = "--hub=quic://127.0.0.1:4999"

    def __init__(self, run: Run, binary: object) -> None:
        super().__init__(run, binary, "leaf")
        self.flags += ["--mesh=off", "--uplink", run.scratch / "leaf.id"]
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
        return self.NO_HUB not in self.flags

    def set_online(self, is_online: bool) -> None:
        if is_online != self.is_online():
            self.tell("goes online" if is_online else "goes offline")
            self.drain()
            self.flags = [flag for flag in self.flags if flag != self.NO_HUB] + [self.NO_HUB] * (not is_online)
            self.start()

    def copies(self) -> dict[str, Any]:
        return {row["stream"]: row for link in sinew(self.binary, "uplinks", self.admin) for row in link["copies"]}
