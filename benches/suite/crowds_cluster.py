"""The servers of one measurement of `benches/messages/crowds`, and what they spend on a load."""

import dataclasses
import pathlib
import time
from collections.abc import Callable, Sequence
from typing import Any

from .peers import NatsServers
from .process import Run, wait_until
from .raw_nats import PATIENCE_SECS, Connection
from .sinew import Mesh, protocol_mesh
from .stores import JetStream, SinewJetStream

Result = dict[str, float]


@dataclasses.dataclass(frozen=True)
class System:
    """Nodes of the binary `sinew`, or nats-server without one. They rest for `settle_secs` before a load."""

    name: str
    settle_secs: float
    sinew: pathlib.Path | None = None


class Cluster:
    """Servers that all know each other, with a client connection on demand. They end with the `Run`."""

    def __init__(self, run: Run, system: System, servers: Mesh | NatsServers | JetStream) -> None:
        self.run = run
        self.system = system
        self.servers = servers
        self.addresses: list[str] = servers.servers

        # The servers would otherwise drain one after the other, which takes longer than most loads.
        for process in servers.processes:
            run.stack.callback(process.child.kill)

    def connect(self, node: int, *subscriptions: str) -> Connection:
        connection = Connection(self.addresses[node], *subscriptions)
        self.run.stack.enter_context(connection.socket)
        self.run.stack.enter_context(connection.input)
        return connection

    def settle(self) -> None:
        """Keeps the work that follows a start out of the measurement."""
        time.sleep(self.system.settle_secs)

    def timed(self, work: Callable[[], int]) -> Result:
        """`work` returns the number of its operations."""
        datagrams = udp_datagrams()
        cpu_secs = self.servers.cpu_secs()
        start = time.perf_counter()

        count = work()

        return {
            "per_s": count / (time.perf_counter() - start),
            "cpu_us": (self.servers.cpu_secs() - cpu_secs) * 1e6 / count,
            "datagrams": (udp_datagrams() - datagrams) / count,
        }


class LiveCluster(Cluster):
    """For messages that are not stored."""

    def __init__(self, run: Run, system: System, nodes: int) -> None:
        servers = protocol_mesh(run, system.sinew, "nats", nodes) if system.sinew else NatsServers(run, nodes)
        super().__init__(run, system, servers)

        def linked(monitor: int) -> bool:
            return len({route["remote_id"] for route in NatsServers.routes(monitor)}) == nodes - 1

        if isinstance(servers, NatsServers) and nodes > 1:
            wait_until("all routes", lambda: all(map(linked, servers.monitors)), PATIENCE_SECS, 0.1)

    def subscribe(self, subscriptions: Sequence[tuple[int, str]]) -> list[Connection]:
        """Makes a connection for each node and subscription, and waits until all nodes know all subscriptions."""
        connections = [self.connect(node, text) for node, text in subscriptions]

        # Sinew has waited for the other nodes before it answered the flush of each connection.
        if isinstance(self.servers, NatsServers):
            interests = {(node, text.split()[0]) for node, text in subscriptions}
            for node, monitor in enumerate(self.servers.monitors):
                wait_for_interests(monitor, [subject for other, subject in interests if other != node])

        return connections


class StoreCluster(Cluster):
    """Holds one stream with a replica on each node. `settings` are those of JetStream."""

    def __init__(self, run: Run, system: System, nodes: int, stream: str, **settings: object) -> None:
        self.store = SinewJetStream(system.sinew, None, run, nodes) if system.sinew else JetStream(None, False, run, nodes)
        self.stream = stream
        super().__init__(run, system, self.store)

        self.store.create(stream, **settings)
        self.wait_for_replicas()

    def info(self) -> dict[str, Any]:
        return self.store.request(f"$JS.API.STREAM.INFO.{self.stream}", {})

    def wait_for_replicas(self) -> int:
        """Waits until all replicas have caught up, and returns the node of the leader."""
        if self.system.sinew:
            return int(self.store.leader(self.stream))
        if len(self.addresses) == 1:
            return 0

        def caught_up() -> bool:
            followers = self.info()["cluster"].get("replicas", [])
            return sum(one["current"] and not one.get("lag") for one in followers) == len(self.addresses) - 1

        wait_until("all replicas to catch up", caught_up, PATIENCE_SECS, 0.1)
        return int(self.info()["cluster"]["leader"].removeprefix("n"))


def wait_for_interests(monitor: int, subjects: list[str]) -> None:
    """Waits until a nats-server knows these subjects, each from as many other servers as it is listed."""
    wanted = set(subjects)

    def known() -> bool:
        routes = NatsServers.routes(monitor)
        found = {(route["remote_id"], subject) for route in routes for subject in route.get("subscriptions_list", []) if subject in wanted}
        return len(found) == len(subjects)

    wait_until("the subscriptions to be known", known, PATIENCE_SECS, 0.1)


def udp_datagrams() -> int:
    """Sent by all programs of this network namespace. Linux counts the segments of one offloaded send as one datagram."""
    names, values = (line.split() for line in pathlib.Path("/proc/net/snmp").read_text().splitlines() if line.startswith("Udp:"))
    return int(values[names.index("OutDatagrams")])
