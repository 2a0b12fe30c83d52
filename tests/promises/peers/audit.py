"""Reads the retained values on every long-lived node."""

from ..checks.peer_values import lacking
from ..history import now
from .machine import Machine
from .records import Holding
from .world import World

# Enough for a periodic repair by each neighbour.
REPAIR_SECS = 60


def audit_values(world: World) -> None:
    """Call it while no program works. A node that lacks a value is asked again, and its last answer is recorded."""
    deadline = now() + REPAIR_SECS
    holdings: dict[Machine, Holding] = {}
    behind = world.residents

    while behind and now() < deadline:
        for machine, answer in zip(behind, world.order(behind, "read-values"), strict=True):
            holdings[machine] = Holding(machine.resident.program.name, now(), answer["values"])

        behind = [machine for machine, holding in holdings.items() if lacking(world.history, holding)]

    world.history.peers.holdings += holdings.values()
