"""The light traffic of a fleet, on a realm of real processes.

Every node sends telemetry to two collectors. One node sends commands to all, sets a retained value, and calls all.
The latencies include this process, which holds all clients.
"""

import asyncio
import collections
import dataclasses
import importlib
import json
import statistics
import struct
import time
from collections.abc import Sequence
from typing import Any

from . import report, tables
from .launcher import Node
from .process import Failed, say

# `cold` opens the links, in `status` every node also sets a retained value, and in `freeze` one node in 20 stops.
PHASE_SECS = {"cold": 10, "steady": 30, "status": 20, "freeze": 20}
COLLECTORS = (1, 2)
COMMANDER = 3
PERIOD_SECS = 2
CALL_PERIOD_SECS = 10
FROZEN_SECS = 15
LATE_SECS = 10
METRICS_SECS = 4
CALL_AIM_SECS = 2
CONNECTED_AIM = 12
PROCEDURE = "robot.version"
STAMP = struct.Struct("8sd112x")
COLUMNS = ["phase", "delivered, %", "median, ms", "99th percentile, ms", "slowest call to all, s", "connections of the median node"]


@dataclasses.dataclass
class Phase:
    name: str
    frozen: Sequence[int]
    begun: float = dataclasses.field(default_factory=time.monotonic)
    due: int = 0
    answers: list[int] = dataclasses.field(default_factory=list)
    call_secs: list[float] = dataclasses.field(default_factory=list)


async def version() -> bytes:
    return b"1"


def connected(node: Node) -> int | None:
    """To how many nodes it has a link or a connection of the overlay. None if its metrics do not come in time."""
    asked = time.monotonic()
    try:
        node.page("/metrics")
        if time.monotonic() - asked > METRICS_SECS:
            return None
        peers = json.loads(node.page("/api/v1/peers"))
    except (OSError, Failed):
        return None
    return sum(peer["path"] != "none" for peer in peers)


class Fleet:
    def __init__(self, nodes: Sequence[Node], said: report.Report, stretch: int = 1) -> None:
        """The phases and the periods of the traffic last `stretch` times as long."""
        self.nodes = nodes
        self.stretch = stretch
        self.are_processes = len({node.process for node in nodes}) == len(nodes)
        self.said = said
        self.sinew: Any = importlib.import_module("sinew")
        self.clients: list[Any] = []
        self.readers: list[asyncio.Task[None]] = []
        self.latencies: dict[str, list[float]] = collections.defaultdict(list)
        self.with_gap: set[int] = set()

    async def measure(self) -> None:
        self.clients = await asyncio.gather(*map(self.attach, range(len(self.nodes))))
        await asyncio.gather(*(self.clients[n].settle(10) for n in COLLECTORS))

        async with asyncio.timeout(60):
            while sum(service.instances for service in await self.clients[COMMANDER].services()) < len(self.nodes):
                await asyncio.sleep(0.2)
        await asyncio.sleep(2)

        phases = []
        rows = []
        for name in PHASE_SECS:
            if name == "freeze" and not self.are_processes:
                continue
            phases.append(await self.run(name))
            rows.append(await self.judge(phases[-1]))
        self.said.text(tables.table(COLUMNS, rows))

        # A phase counts a message only if it is at most LATE_SECS late. This tells later messages from lost ones.
        lost = sum(phase.due - len(self.latencies[phase.name]) for phase in phases if not phase.frozen)
        self.said.at_most("messages of the phases without faults that have never arrived", lost, 0)

        for reader in self.readers:
            reader.cancel()
        await asyncio.gather(*(client.close() for client in self.clients), return_exceptions=True)

    async def attach(self, n: int) -> Any:
        client = await self.sinew.connect(self.nodes[n].url("unix" if self.are_processes else "quic"), wait=True, context="none")
        await client.serve(PROCEDURE, version)
        for pattern in ["command.>", "report.>"] if n in COLLECTORS else ["command.>"]:
            self.readers.append(asyncio.create_task(self.read(n, await client.subscribe(pattern))))
        return client

    async def read(self, n: int, subscription: Any) -> None:
        async for event in subscription.events():
            if isinstance(event, self.sinew.Message):
                phase, sent = STAMP.unpack(event.payload)
                self.latencies[phase.rstrip(b"\0").decode()].append(time.monotonic() - sent)
            elif not isinstance(event, self.sinew.Lagged):
                self.with_gap.add(n)

    async def publish(self, phase: Phase, n: int, topic: str, period: int, retain: bool = False) -> None:
        for turn in range(PHASE_SECS[phase.name] // period):
            await asyncio.sleep(phase.begun + (turn + n / len(self.nodes)) * period * self.stretch - time.monotonic())
            await self.clients[n].publish(topic, STAMP.pack(phase.name.encode(), time.monotonic()), retain=retain)
            phase.due += len(self.nodes) if topic.startswith("command.") else len(COLLECTORS)

    async def call_all(self, phase: Phase, delay: float) -> None:
        await asyncio.sleep(delay * self.stretch)
        asked = time.monotonic()
        answers = 0
        try:
            async for answer in self.clients[COMMANDER].gather(PROCEDURE):
                answers += not answer.error
        except self.sinew.Error as error:
            say(f"{phase.name}: a call to all has failed: {error}")

        phase.answers.append(answers)
        phase.call_secs.append(time.monotonic() - asked)

    async def freeze(self, n: int) -> None:
        self.nodes[n].process.signal("SIGSTOP")
        await asyncio.sleep(FROZEN_SECS)
        self.nodes[n].process.signal("SIGCONT")

    async def run(self, name: str) -> Phase:
        secs = PHASE_SECS[name]
        phase = Phase(name, range(4, len(self.nodes), 20) if name == "freeze" else [])
        running = [n for n in range(len(self.nodes)) if n not in phase.frozen]
        self.with_gap.clear()

        await asyncio.gather(
            asyncio.sleep(secs * self.stretch),
            *map(self.freeze, phase.frozen),
            *(self.call_all(phase, delay) for delay in range(0, secs, CALL_PERIOD_SECS)),
            self.publish(phase, COMMANDER, "command.go", PERIOD_SECS),
            self.publish(phase, COMMANDER, "command.mode", CALL_PERIOD_SECS, retain=True),
            *(self.publish(phase, n, f"report.telemetry.{n}", PERIOD_SECS) for n in running),
            *(self.publish(phase, n, f"report.status.{n}", secs, retain=True) for n in running if name == "status"),
        )

        ended = time.monotonic()
        while len(self.latencies[name]) < phase.due and time.monotonic() < ended + LATE_SECS:
            await asyncio.sleep(0.2)
        return phase

    async def judge(self, phase: Phase) -> list[str]:
        """Checks the aims of a phase, and returns its row of the table."""
        name = phase.name
        times = sorted(self.latencies[name]) or [float("nan")]
        counts = [await asyncio.to_thread(connected, node) for node in self.nodes]
        median = statistics.median([len(self.nodes) if count is None else count for count in counts])

        self.said.at_most(f"{name}: nodes that do not answer for their metrics", counts.count(None), 0)
        self.said.at_most(f"{name}: connections of the median node", median, CONNECTED_AIM)
        self.said.at_most(f"{name}: healthy nodes with a gap notice", len(self.with_gap.difference(phase.frozen)), 0)
        if not phase.frozen:
            self.said.at_least(f"{name}: messages delivered", len(times), phase.due)
        if name != "cold":
            self.said.at_least(f"{name}: answers to a call to all", min(phase.answers), len(self.nodes) - len(phase.frozen))
        if name != "cold" and not phase.frozen:
            self.said.at_most(f"{name}: a call to all takes", max(phase.call_secs), CALL_AIM_SECS, "s")

        latencies = [f"{times[len(times) * percent // 100] * 1000:.0f}" for percent in (50, 99)]
        return [name, f"{100 * len(times) / phase.due:.1f}", *latencies, f"{max(phase.call_secs):.2f}", f"{median:.0f}"]
