"""The operator's commands, which run on a host without a node."""

import json
import pathlib
from collections.abc import Callable

from suite.process import Failed

from ..history import now
from ..rig import shell
from .machine import Machine
from .records import Change

# The change is in force, but some nodes have not confirmed it. The check `peer_changes` judges which.
UNCONFIRMED = 3
# The same as for the operations of the programs.
DEADLINE = "30s"


class Operator:
    def __init__(self, machine: Machine, wait_for: Callable[[str, Callable[[], list[str]]], None]) -> None:
        self.machine = machine
        self.wait_for = wait_for
        self.sinew = [*machine.prefix, machine.options.sinew]

    def join_file(self, device: str = "") -> pathlib.Path:
        return pathlib.Path(self.machine.home, device or "shared", "join")

    def create_realm(self, first: Machine) -> None:
        shell(*self.sinew, "realm", "new", "fleet", "--at", first.site.ip, "--dir", self.join_file().parent)

    def invite(self, device: str, *flags: str) -> None:
        self.change("invite", device, "--device", "--dir", self.join_file(device).parent, *flags)

    def change(self, verb: str, name: str, *flags: object) -> None:
        command = f"sinew {verb} {name}"
        self.machine.tell(f"runs {command}")

        began = now()
        process = self.machine.run.start([*self.sinew, verb, name, *flags, "--timeout", DEADLINE, "--json"])
        self.wait_for("the operator", lambda: [command] * (process.child.poll() is None))

        output = process.text(process.out)
        if process.child.returncode not in (0, UNCONFIRMED) or not output:
            raise Failed(f"{command} ended with {process.child.returncode}: {process.complaint()}")

        self.machine.history.peers.changes.append(Change(command, began, now(), json.loads(output)["missing"]))
