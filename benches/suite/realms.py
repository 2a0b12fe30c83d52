"""Hubs and leaves for `benches/mesh/leaves`: realms of processes that keep their ports over a restart."""

import dataclasses
import itertools
import json
import random
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from typing import Any

from .launcher import Node
from .process import Failed, Process, Run
from .relay import HOST, Relay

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

    def at_home(self) -> list[str]:
        """The realm keys stay in the scratch directory."""
        home = self.run.scratch
        return ["env", f"--chdir={home}", f"HOME={home}", f"XDG_CONFIG_HOME={home}"]

    def command(self, *words: object) -> list[str]:
        return [*self.at_home(), *map(str, [self.binary, *words])]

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


class Member(Node):
    """A node of a hub or a leaf."""

    def __init__(self, site: Site, name: str) -> None:
        self.site = site
        self.port = spare_port()
        self.mesh = f"/ip4/{HOST}/udp/{spare_port()}/quic-v1"
        self.socket = f"unix://{site.run.scratch}/{name}/sinew.sock"

        listeners = [f"--listen={url}" for url in (self.url("quic"), self.url("tls"), self.socket)]
        self.own_flags = ["--name", name, "--admin", f"{HOST}:{spare_port()}", *listeners]
        super().__init__(site.run, site.binary, site.run.scratch / name, prefix=site.at_home())

    def url(self, scheme: str) -> str:
        """Known before the start, so that realms can name each other."""
        return f"{scheme}://{HOST}:{self.port}"

    def start_with(self, *flags: str) -> None:
        self.flags = [*self.own_flags, *flags]
        self.start()

    def links(self, to: str) -> list[dict[str, Any]]:
        return [link for link in json.loads(self.page("/api/v1/uplinks")) if link["to"] == to]

    def is_linked(self, to: str) -> bool:
        return any(link["state"] == "up" for link in self.links(to))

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
        self.nodes = [Member(site, f"{name}{number}") for number in range(size)]

    def mesh(self, node: Member) -> list[str]:
        seeds = [f"--bootstrap={other.mesh}" for other in self.nodes if other is not node]
        return [f"--mesh={node.mesh}", "--set=mesh.mdns=false", *seeds] if seeds else ["--mesh=off"]

    def start(self, *flags: str) -> "Realm":
        for node in self.nodes:
            node.start_with(*self.mesh(node), *flags)
        for node in self.nodes:
            self.joined(node, len(self.nodes) - 1)
        return self

    def guest(self) -> Member:
        """Adds a node that has no link to the other realm."""
        node = Member(self.site, f"{self.name}-guest")
        node.start_with(*self.mesh(node))
        self.joined(node, len(self.nodes))
        return node

    def joined(self, node: Member, peers: int) -> None:
        until(f"the peers of {node.name}", lambda: sum(peer["state"] == "up" for peer in json.loads(node.page("/api/v1/peers"))) >= peers)

    def linked(self, to: str, without: Member | None = None) -> Member:
        """Waits for a node that has a link to the `hub`, or to a `leaf`."""
        found: list[Member] = []

        def look() -> bool:
            found.extend(node for node in self.nodes if node is not without and node.is_linked(to))
            return bool(found)

        until(f"a link from {self.name} to a {to}", look)
        return found[0]

    def other(self, node: Member) -> Member:
        return next(other for other in self.nodes if other is not node)

    def leader(self) -> Member:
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
