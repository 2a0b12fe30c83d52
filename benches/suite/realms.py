"""Hubs and leaves for `benches/leaves`: realms of processes that keep their ports over a restart."""

import dataclasses
import itertools
import json
import random
import re
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable, Sequence
from typing import Any

from .process import Failed, Process, Run
from .relay import HOST, Relay
from .sinew import READY

PATIENCE_SECS = 90
# Below the ports that the kernel hands out, so that nobody takes one while its node is down.
PORTS = itertools.count(random.randrange(10_000, 30_000))


def until(what: str, found: Callable[[], Any], secs: float = PATIENCE_SECS, every: float = 0.1) -> float:
    """Returns the seconds that it took."""
    start = time.monotonic()
    while not found():
        if time.monotonic() - start > secs:
            raise Failed(f"waited {secs:.0f} s in vain for {what}")
        time.sleep(every)
    return time.monotonic() - start


def spare_port() -> int:
    while True:
        port = next(PORTS)
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            try:
                tcp.bind((HOST, port))
                udp.bind((HOST, port))
            except OSError:
                continue
        return port


@dataclasses.dataclass
class Site:
    """What a row has to work with."""

    run: Run
    binary: str
    transport: str
    quick: bool
    fleet: Callable[[], str]

    def command(self, *words: object) -> list[str]:
        """The realm keys stay in the scratch directory."""
        home = self.run.scratch
        return ["env", f"--chdir={home}", f"HOME={home}", f"XDG_CONFIG_HOME={home}", *map(str, [self.binary, *words])]

    def sinew(self, *words: object) -> str:
        done = subprocess.run(self.command(*words), capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise Failed(f"sinew {' '.join(map(str, words))}: {done.stderr.strip()}")
        return done.stdout

    def start(self, *words: object, stdin: int = subprocess.DEVNULL) -> Process:
        process = Process(self.command(*words), self.run.scratch, stdin)
        process.command = ["sinew", *map(str, words)]
        self.run.stack.callback(process.stop)
        return process

    def uplink(self, name: str, hub: "Realm", relay: Relay | None = None, transport: str = "") -> list[str]:
        """The flags of a leaf with a new key."""
        self.sinew("key", "new", "--identity", f"{name}.id")
        urls = [node.url(transport or self.transport) for node in hub.nodes]
        return [f"--uplink={name}.id", *(f"--hub={relay.route(url) if relay else url}" for url in urls)]


class Node:
    process: Process

    def __init__(self, site: Site, name: str) -> None:
        self.site, self.name = site, name
        self.port, self.admin = spare_port(), f"{HOST}:{spare_port()}"
        self.mesh = f"/ip4/{HOST}/udp/{spare_port()}/quic-v1"
        self.socket = f"unix://{site.run.scratch}/{name}/sinew.sock"
        self.flags: list[str] = []

    def url(self, transport: str) -> str:
        return f"{transport}://{HOST}:{self.port}"

    def start(self) -> None:
        listeners = [f"--listen={url}" for url in (self.url("quic"), self.url("tls"), self.socket)]
        self.process = self.site.start("up", "--json", "--name", self.name, "--data-dir", self.name, "--admin", self.admin, *listeners, *self.flags)
        self.process.wait_for(READY, PATIENCE_SECS)

    def kill(self) -> None:
        self.process.child.kill()
        self.process.child.wait()

    def page(self, path: str) -> str:
        if (code := self.process.child.poll()) is not None:
            raise Failed(f"{self.name} ended with {code}: {self.process.complaint()}")
        with urllib.request.urlopen(f"http://{self.admin}{path}", timeout=PATIENCE_SECS) as answer:
            return str(answer.read().decode())

    def links(self, to: str) -> list[dict[str, Any]]:
        return [link for link in json.loads(self.page("/api/v1/uplinks")) if link["to"] == to]

    def is_linked(self, to: str) -> bool:
        return any(link["state"] == "up" for link in self.links(to))

    def metric(self, name: str, *labels: str) -> float:
        """The sum of the samples that have all of these labels."""
        samples = re.findall(rf"^{name}\{{(.*)\}} (\S+)", self.page("/metrics"), re.MULTILINE)
        return sum(float(value) for found, value in samples if all(label in found for label in labels))

    def connections(self) -> float:
        return sum(self.metric("sinew_uplink_events_total", f'"{kind}"') for kind in ("sessions", "resumed"))

    def sinew(self, *words: object) -> str:
        return self.site.sinew(*words, "--server", self.socket, f"--timeout={PATIENCE_SECS}s")

    def client(self, *words: object, stdin: int = subprocess.DEVNULL) -> Process:
        return self.site.start(*words, "--server", self.socket, f"--timeout={PATIENCE_SECS}s", stdin=stdin)

    def subscribe(self, pattern: str, *flags: str) -> Process:
        process = self.client("sub", pattern, "--settle", *(flags or ["--json"]))
        process.wait_for("ready", PATIENCE_SECS)
        return process

    def count(self, topic: str, count: int, rate: int) -> Process:
        """Publishes the numbers from 1."""
        return self.client("pub", topic, "{{n}}", "--template", "--count", count, "--rate", rate)

    def stored(self, stream: str) -> int:
        return int(json.loads(self.sinew("stream", "info", stream, "--json").splitlines()[0])["messages"])


class Realm:
    def __init__(self, site: Site, name: str, size: int = 1) -> None:
        self.site, self.name = site, name
        self.nodes = [Node(site, f"{name}{number}") for number in range(size)]

    def mesh(self, node: Node) -> list[str]:
        seeds = [f"--bootstrap={other.mesh}" for other in self.nodes if other is not node]
        return [f"--mesh={node.mesh}", "--set=mesh.mdns=false", *seeds] if seeds else ["--mesh=off"]

    def start(self, *flags: str) -> "Realm":
        for node in self.nodes:
            node.flags = [*self.mesh(node), *flags]
            node.start()
        for node in self.nodes:
            self.joined(node, len(self.nodes) - 1)
        return self

    def guest(self) -> Node:
        """Adds a node that has no link to the other realm."""
        node = Node(self.site, f"{self.name}-guest")
        node.flags = self.mesh(node)
        node.start()
        self.joined(node, len(self.nodes))
        return node

    def joined(self, node: Node, peers: int) -> None:
        until(f"the peers of {node.name}", lambda: sum(peer["state"] == "up" for peer in json.loads(node.page("/api/v1/peers"))) >= peers)

    def linked(self, to: str, without: Node | None = None) -> Node:
        """Waits for a node that has a link to the `hub`, or to a `leaf`."""
        found: list[Node] = []

        def look() -> bool:
            found.extend(node for node in self.nodes if node is not without and node.is_linked(to))
            return bool(found)

        until(f"a link from {self.name} to a {to}", look)
        return found[0]

    def other(self, node: Node) -> Node:
        return next(other for other in self.nodes if other is not node)

    def leader(self) -> Node:
        """Waits until the log has a leader, and all nodes have a vote."""
        status: dict[str, Any] = {}

        def is_whole() -> bool:
            command = self.site.command("store", "--json", "--server", self.nodes[0].socket)
            status.update(json.loads(subprocess.run(command, capture_output=True, check=False).stdout or "{}"))
            voters = [one for one in status.get("replicas", []) if one["up"] and one["role"] in ("leader", "follower")]
            return bool(status.get("leader")) and len(voters) == len(self.nodes)

        until(f"the replicas of {self.name}", is_whole, every=0.3)
        return next(node for node in self.nodes if node.name == status["leader"])


@dataclasses.dataclass
class Tally:
    """What a subscriber has printed of the numbers from 1."""

    received: int = 0
    missed: int = 0
    last: int = 0
    out_of_order: int = 0
    gaps: int = 0
    silent_gaps: int = 0

    @staticmethod
    def of(subscriber: Process) -> "Tally":
        tally, is_warned = Tally(), False
        for line in map(json.loads, subscriber.text(subscriber.out).split("\n")[:-1]):
            if line.get("event") in ("lagged", "resumed"):
                tally.missed += line.get("missed", 0)
                is_warned = True
                continue
            number = int(line["payload"])
            tally.received += 1
            tally.out_of_order += number <= tally.last
            tally.gaps += number > tally.last + 1
            tally.silent_gaps += number > tally.last + 1 and not is_warned
            tally.last, is_warned = max(number, tally.last), False
        return tally


def printed(processes: Sequence[Process]) -> list[int]:
    return [process.text(process.out).count("\n") for process in processes]
