"""Measures a row: Sinew and its peer each get a server and programs, and take turns."""

import contextlib
import ctypes
import dataclasses
import json
import os
import pathlib
import select
import signal
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Sequence
from typing import Any, TypeAlias

from ..build import ROOT
from ..process import Failed
from .rows import Row

Child: TypeAlias = "subprocess.Popen[Any]"


@dataclasses.dataclass(frozen=True)
class Tools:
    """The Python with the packages, the script for Node.js beside its modules, the Rust program, and the folder for the stores."""

    python: pathlib.Path
    script: pathlib.Path | None
    driver: pathlib.Path | None
    folder: pathlib.Path


@dataclasses.dataclass(frozen=True)
class Plan:
    """The turns of each side, and the seconds of one turn and of the warm-up."""

    turns: int
    seconds: float
    warm_up: float


def enter_new_network() -> None:
    """The programs that were started before stay in their namespace."""
    if ctypes.CDLL(None, use_errno=True).unshare(0x40000000):  # CLONE_NEWNET
        raise OSError(ctypes.get_errno(), "cannot make a network namespace")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def cpu_seconds(pid: int) -> float:
    """Of a process with all its threads, and of its children, whether they run or have ended."""
    try:
        own = time.clock_gettime(~pid << 3 | 2)  # As clock_getcpuclockid(3) makes it.
        fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        children = pathlib.Path(f"/proc/{pid}/task/{pid}/children")
        running = children.read_text().split() if children.exists() else []
    except OSError:
        return 0
    ended = (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
    return own + ended + sum(cpu_seconds(int(child)) for child in running)


class Side:
    """A server and the programs that use it, in a network namespace and a folder of their own."""

    PATIENCE = 60

    def __init__(self, stack: contextlib.ExitStack, tools: Tools, row: Row, system: str, arguments: Any) -> None:
        self.system, self.stack = system, stack
        self.servers: list[Child] = []
        self.clients: list[Child] = []
        self.folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(dir=tools.folder)))
        self.log = stack.enter_context((self.folder / "log").open("w"))
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("SINEW_")}
        self.environment |= dict.fromkeys(["XDG_CONFIG_HOME", "XDG_RUNTIME_DIR", "XDG_DATA_HOME"], str(self.folder))
        self.environment |= {"PYTHONPATH": str(ROOT / "benches"), "PYTHONDONTWRITEBYTECODE": "1"}

        enter_new_network()
        if system != "grpc" and not row.is_embedded:
            self.start_server()
        python: list[object] = [tools.python, "-m", "suite.breadth.program"]
        others: dict[str, list[object]] = {"ts": ["node", tools.script], "rs": [tools.driver]}
        language, rest = others.get(row.interface, python), [system, json.dumps(arguments)]
        if system == "gateway":
            self.start_program(self.servers, [*python, "gateway", system, "{}"])
        if row.helper:
            self.start_program(self.clients, [*(python if row.helper == "crowd" else language), row.helper, *rest])
        self.driver = self.start_program(self.clients, [*language, row.case, *rest])

    def start(self, group: list[Child], words: Sequence[object], **pipes: Any) -> Child:
        options: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": self.log, "stderr": self.log} | pipes
        child = subprocess.Popen(
            list(map(str, words)), cwd=self.folder, env=self.environment, start_new_session=True, **options
        )
        self.stack.enter_context(child)
        self.stack.callback(self.stop, child)
        group.append(child)
        return child

    @staticmethod
    def stop(child: Child) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(child.pid, signal.SIGKILL)

    def start_server(self) -> None:
        config = self.folder / "server.conf"
        if self.system == "sinew":
            words, port = ["sinew", "up", "--data-dir", "data"], 4700
        elif self.system == "mosquitto":
            # By default, it drops what exceeds 1,000 queued messages.
            config.write_text("listener 1883 127.0.0.1\nallow_anonymous true\nuser root\nmax_queued_messages 0\n")
            words, port = ["mosquitto", "-c", str(config)], 1883
        else:
            sync = ", sync_interval: always" if self.system == "sync" else ""
            store = "" if self.system == "nats" else f"jetstream {{ store_dir: data{sync} }}"
            config.write_text(f"listen: 127.0.0.1:4222\n{store}\n")
            words, port = ["nats-server", "-c", str(config)], 4222

        server, deadline = self.start(self.servers, words), time.monotonic() + self.PATIENCE
        while server.poll() is None and time.monotonic() < deadline:
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
                return
            time.sleep(0.01)
        raise self.failure("the server does not listen")

    def start_program(self, group: list[Child], words: Sequence[object]) -> Child:
        child = self.start(group, words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.answer(child)
        return child

    def answer(self, child: Child) -> Any:
        assert child.stdout
        if not select.select([child.stdout], [], [], self.PATIENCE)[0]:
            raise self.failure(f"no answer within {self.PATIENCE} s")
        if not (line := child.stdout.readline()):
            raise self.failure("a program has ended")
        return json.loads(line)

    def failure(self, reason: str) -> Failed:
        last = (self.folder / "log").read_text(errors="replace").splitlines()[-8:]
        return Failed("\n    ".join([f"{self.system}: {reason}", *(line[:200] for line in last)]))

    def ask(self, line: object) -> Any:
        assert self.driver.stdin
        with contextlib.suppress(BrokenPipeError):
            self.driver.stdin.write(f"{line}\n".encode())
        return self.answer(self.driver)

    def turn(self, seconds: float) -> list[float]:
        """Returns the time per item: on the clock, of the clients' CPU, and of the servers' CPU."""

        def cpu() -> list[float]:
            return [sum(cpu_seconds(child.pid) for child in group) for group in (self.clients, self.servers)]

        self.ask("refill")
        before = cpu()
        items, elapsed = self.ask(seconds)
        return [elapsed / items, *((end - start) / items for start, end in zip(before, cpu(), strict=True))]


def measure(row: Row, tools: Tools, plan: Plan) -> list[list[float]]:
    """Returns the medians of Sinew and of the peer."""
    with contextlib.ExitStack() as stack:
        sides = [
            Side(stack, tools, row, "sinew", row.arguments),
            Side(stack, tools, row, "sinew" if row.small else row.peer, row.small or row.arguments),
        ]

        def turn(side: Side, seconds: float) -> list[float]:
            if row.peer == "jetstream" and plan.turns > 1:
                os.sync()  # Or else Sinew's syncs would wait for what JetStream has left in the page cache.
            return side.turn(seconds)

        for side in sides:
            turn(side, plan.warm_up * (3 if row.interface == "ts" else 1))  # Node.js compiles hot code late.
        turns = [[turn(side, plan.seconds) for side in sides] for _ in range(plan.turns)]
    return [[statistics.median(values) for values in zip(*side, strict=True)] for side in zip(*turns, strict=True)]
