"""All hosts of a run. One thread drives them: while it waits, it records their output and starts their scripts."""

import argparse
import math
import random
import time
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from suite.process import Failed, Run

from ..history import History, now
from ..rig.host import PATIENCE_SECS
from .internet import make_internet
from .machine import AUDIT, WORKING, Machine
from .realm_key import Operator
from .records import Program
from .roles import BOOTSTRAP, CLONE, DESK, FIRST, HUB, LAPTOP, OPERATOR, RESIDENTS, ROLES, VISITORS
from .scripts import Scripts
from .suspend import Lid

POLL_SECS = 0.1
# In one realm. Without a limit, the scripts would pile up on a slow machine, and slow it further.
SCRIPT_HOSTS_AT_ONCE = 2

T = TypeVar("T")


class World:
    def __init__(self, run: Run, history: History, options: argparse.Namespace) -> None:
        self.run = run
        self.history = history
        self.options = options
        self.working = run.scratch / WORKING
        self.audit_file = run.scratch / AUDIT
        self.audit_file.touch()
        self.scripts: list[Scripts] = []
        self.starts_scripts = False

        sites = make_internet(run, ROLES)
        self.machines = {role: Machine(run, history, options, role, sites[role.host]) for role in ROLES}
        # The long-lived members of the realm. New devices are added, and a revoked device is removed.
        self.residents = [self.machines[role] for role in RESIDENTS]
        self.operator = Operator(self.machines[OPERATOR], self.wait_for)

        self.lid = Lid(run)
        self.machines[LAPTOP].prefix += self.lid.environment

    def poll(self) -> None:
        for machine in self.machines.values():
            machine.poll()

        for scripts in sorted(self.scripts, key=lambda scripts: scripts.last_began):
            busy = sum(bool(other.round) for other in self.scripts if other.machine.role.realm == scripts.machine.role.realm)
            scripts.poll(may_start=self.starts_scripts and busy < SCRIPT_HOSTS_AT_ONCE)

    def wait_while(self, condition: Callable[[], T], secs: float, every: float = POLL_SECS) -> T:
        """Returns the last value of the condition, which is true only if the time has run out."""
        end = now() + secs
        next_look = now()

        while True:
            self.poll()
            if now() >= min(next_look, end):
                value = condition()
                if not value or now() >= end:
                    return value

                next_look = now() + every

            time.sleep(POLL_SECS)

    def wait(self, secs: float) -> None:
        self.wait_while(lambda: True, secs)

    def wait_for(self, what: str, obstacles: Callable[[], list[str]]) -> None:
        if remaining := self.wait_while(obstacles, PATIENCE_SECS, every=0.5):
            raise Failed(f"waited {PATIENCE_SECS} s in vain for {what}: {'; '.join(remaining[:8])}")

    def order(self, machines: list[Machine], name: str, *arguments: object) -> list[dict[str, Any]]:
        for machine in machines:
            machine.resident.order(name, *arguments)

        return self.answers(machines)

    def answers(self, machines: list[Machine]) -> list[dict[str, Any]]:
        self.wait_for("the answers to an order", lambda: [machine.role.name for machine in machines if machine.resident.answer is None])
        return [machine.resident.answer or {} for machine in machines]

    def create(self) -> None:
        first = self.machines[FIRST]
        self.operator.create_realm(first)
        self.hand_invite(first)
        first.daemon.start()
        self.history.peers.programs[FIRST.name] = Program(FIRST.name, FIRST.name, now(), node=first.daemon.ready["node"])

        roles = [*RESIDENTS, *VISITORS, CLONE]
        for device in sorted({role.device for role in roles if role.device}):
            self.operator.invite(device)
        for role in roles:
            self.hand_invite(self.machines[role])

        self.create_desk()

        # Nodes that joined one by one would first form a full mesh, whose handshakes cost much more CPU time.
        for machine in self.residents:
            self.start(machine)

        self.wait_until_met()
        self.plan_scripts()

    def hand_invite(self, machine: Machine) -> None:
        bootstraps = {"bootstrap": self.machines[BOOTSTRAP].site, "relay": self.machines[HUB].site}
        machine.accept(self.operator.join_file(machine.role.device), bootstraps.get(machine.role.way))

    def start(self, machine: Machine) -> None:
        machine.start(others=len(self.residents) - 1)

    def create_desk(self) -> None:
        """The program that holds the meeting port leaves. From then on the port passes between the scripts and the program that stays."""
        desk = self.machines[DESK]
        desk.start()
        first = desk.resident
        self.wait_for("the first program on the desk", lambda: unsettled([desk]))

        desk.start()
        self.wait_for("the second program on the desk", lambda: unsettled([desk]))

        first.terminate()
        self.wait_for("the first program on the desk to exit", lambda: [first.program.name] * (first in desk.running))

    def plan_scripts(self) -> None:
        chance = random.Random(self.options.seed)

        # The pauses keep the load light: each script of the fleet costs all nodes a handshake.
        self.scripts = [
            *(Scripts(self.machines[role], chance, per_round=1, pause_secs=20, first_step=index) for index, role in enumerate(VISITORS)),
            Scripts(self.machines[DESK], chance, per_round=3, pause_secs=10),
        ]

    def run_scripts(self) -> None:
        """Lets the scripts run from now on, and waits until each host has ended a new round. A script that is stuck gets killed."""
        self.starts_scripts = True
        since = now()

        while late := [scripts for scripts in self.scripts if scripts.last_began < since]:
            for scripts in late:
                scripts.hurry()

            self.wait(POLL_SECS)

    def stop_work(self) -> None:
        self.working.unlink(missing_ok=True)
        self.starts_scripts = False

        # A script that is stuck gets killed.
        self.wait_while(lambda: any(scripts.alive() for scripts in self.scripts), math.inf)

    def wait_until_met(self) -> None:
        self.wait_for("the programs to settle", lambda: unsettled(self.residents))
        self.wait_for("the nodes to see each other", self.strangers)

    def views(self, with_suspects: bool = False) -> Iterator[tuple[Machine, set[str]]]:
        # The daemons come last, because asking one takes a process.
        for machine in sorted(self.residents, key=lambda machine: machine.role.is_daemon):
            yield machine, machine.members(with_suspects)

    def who_sees(self, nodes: set[str]) -> list[str]:
        for machine, members in self.views(with_suspects=True):
            if seen := members & nodes:
                return [f"{machine.role.name} still sees {self.history.peers.name_of(node)}" for node in seen]

        return []

    def strangers(self) -> list[str]:
        for machine, members in self.views():
            if unseen := [other for other in self.residents if other is not machine and other.resident.program.node not in members]:
                return [f"{machine.role.name} does not see {other.role.name}" for other in unseen]

        return []

    def silent_paths(self, since: float) -> list[str]:
        """The pairs of a long-lived publisher and a subscriber between which no message has passed that was published after this time."""
        fresh = {message.payload for message in self.history.peers.messages if message.began > since}
        topics = [machine.role.topic for machine in self.residents if "publish" in machine.role.duties]
        inboxes = [inbox for machine in self.residents for inbox in machine.resident.inboxes.values() if inbox.topic in topics]
        return [f"{inbox.subscriber} gets nothing on {inbox.topic}" for inbox in inboxes if fresh.isdisjoint(inbox.payloads)]


def unsettled(machines: list[Machine]) -> list[str]:
    return [machine.resident.program.name for machine in machines if machine.resident.program.settled == math.inf]
