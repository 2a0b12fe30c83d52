"""A role on its host, with its network, its files and its programs."""

import argparse
import itertools
import json
import os
import pathlib
import sys
import time
from collections.abc import Sequence

from suite.launcher import Node
from suite.process import Run, say

from ..history import History, now
from ..rig import shell
from .internet import Site
from .records import Program
from .roles import HUB, OLD, Role, topics_of
from .running import Running

PROGRAM = pathlib.Path(__file__).with_name("program.py")
# The programs publish and ask while this file exists in the scratch directory.
WORKING = "working"
# They edit nothing that the live views show while this file has the number of an audit.
AUDIT = "audit"
MESH_PORT = 4500


class Machine:
    # Its long-lived program.
    resident: Running

    def __init__(self, run: Run, history: History, options: argparse.Namespace, role: Role, site: Site) -> None:
        self.run = run
        self.history = history
        self.options = options
        self.role = role
        self.site = site
        self.running: list[Running] = []
        self.numbers = itertools.count(1)
        self.identity_flags: list[object] = []

        self.home = run.scratch / role.host
        self.home.mkdir(mode=0o700, exist_ok=True)
        self.data_dir = self.home / role.name
        self.prefix = [*site.inside, "env", f"HOME={self.home}", f"XDG_RUNTIME_DIR={self.home}", "NO_COLOR=1"]

        relay = ["--set", "mesh.relay_server=true"] * (role is HUB)
        binary = options.old if options.old and role in OLD else options.sinew
        self.daemon = Node(run, binary, self.data_dir, ["--name", role.name, *relay], self.prefix)
        self.daemon.name = f"peer-{role.name}-daemon"

    def tell(self, text: str) -> None:
        say(f"{now():6.1f} s    {self.role.name} {text}")

    def accept(self, invite: pathlib.Path, bootstrap: Site | None) -> None:
        role = self.role
        joining = ["--invite", invite if role.has_data_dir else invite.read_text()]
        if bootstrap:
            joining += ["--bootstrap", f"{bootstrap.ip}:{MESH_PORT}"]

        if role.is_daemon:
            self.daemon.flags += joining
            self.identity_flags = ["--daemon"]
        else:
            # mDNS finds the programs on the same host too, and would hide a failure of their own way to meet.
            self.identity_flags = [*joining, *["--no-mdns"] * (role.way == "host")]

        if role.has_data_dir:
            self.identity_flags += ["--data-dir", self.data_dir]

    def launch(self, flags: Sequence[object], is_script: bool) -> Running:
        role = self.role
        name = f"{role.name}.{next(self.numbers)}"
        program = Program(name, role.name, now(), role.realm, is_script, way=role.way, device=role.device, has_saved_key=role.has_data_dir)
        epoch = time.clock_gettime(time.CLOCK_BOOTTIME) - now()

        # The program must import the same package as the checker would. Without bytecode files, each start would compile it.
        bytecode = ["PYTHONDONTWRITEBYTECODE=", f"PYTHONPYCACHEPREFIX={self.run.scratch / 'bytecode'}"]
        python = [*bytecode, f"PYTHONPATH={os.pathsep.join(sys.path)}", sys.executable, "-P", PROGRAM]
        command = [*self.prefix, *python, "--name", program.name, "--epoch", epoch, "--topic", role.topic, *self.identity_flags, *flags]
        self.running.append(Running(self.run, self.history, program, command))
        return self.running[-1]

    def start_script(self, steps: Sequence[str]) -> Running:
        return self.launch(["--steps", *steps], is_script=True)

    def start(self, others: int = 0) -> None:
        """Starts the long-lived program, after its daemon if it has one. The program has settled when this many other nodes know it."""
        if self.role.is_daemon:
            self.daemon.start()

        duties = ["--duties", *self.role.duties, "--topics", *topics_of(self.role.realm), "--others", others]
        pace = ["--while-exists", self.run.scratch / WORKING, "--rate", self.options.rate, "--seed", self.options.seed]
        sharing = ["--audit-file", self.run.scratch / AUDIT] * (self.role.realm == "fleet")
        self.resident = self.launch([*duties, *pace, *sharing], is_script=False)

        if self.role.is_daemon:
            self.resident.program.node = self.daemon.ready["node"]

    def kill(self) -> None:
        self.tell("is killed")
        self.resident.kill()
        if self.role.is_daemon:
            self.daemon.kill()

    def discard(self) -> None:
        """Ends all processes at the end of a run. Stopping them one by one would take longer than a short run."""
        for running in self.running:
            running.discard()
        if self.daemon.is_running():
            self.daemon.kill()

    def poll(self) -> None:
        self.running = [running for running in self.running if running.poll()]

    def members(self, with_suspects: bool = False) -> set[str]:
        """The ids of the other nodes that the long-lived node sees as up."""
        if not self.role.is_daemon:
            return self.resident.members

        rows = map(json.loads, shell(*self.prefix, self.options.sinew, "peers", "--json").splitlines())
        states = {"up", "suspect"} if with_suspects else {"up"}
        return {row["node"] for row in rows if row.get("state") in states}
