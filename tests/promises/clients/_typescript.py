"""What the clients on the TypeScript package share. Their programs are in typescript/tests/promises, and run in Node.js."""

import abc
import asyncio
import contextlib
import itertools
import json
from collections.abc import Callable
from typing import Any

from suite.build import ROOT
from suite.process import Failed

from ..rig.host import PATIENCE_SECS
from . import Client

PROGRAMS = ROOT / "typescript/tests/promises"


class SinewError(Exception):
    """The package's error."""

    def __init__(self, code: str, message: str, executed: str, current: int = 0) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code
        self.executed = executed
        self.current = current


class Remote:
    """A running client.js. The operations that are asked of it begin in that order."""

    def __init__(self, process: asyncio.subprocess.Process, on_warning: Callable[[str], None]) -> None:
        self.process = process
        self.on_warning = on_warning
        self.ids = itertools.count(1)
        self.open: dict[int, asyncio.Future[Any]] = {}

    def ask(self, operation: str, *parameters: object) -> asyncio.Future[Any]:
        assert self.process.stdin
        number = next(self.ids)
        self.open[number] = asyncio.get_running_loop().create_future()
        self.process.stdin.write(json.dumps([number, operation, *parameters]).encode() + b"\n")
        return self.open[number]

    async def listen(self) -> None:
        """Ends only if the program does, which is a failure."""
        assert self.process.stdout and self.process.stderr
        async for line in self.process.stdout:
            kind, number, value = json.loads(line)
            if kind == "warning":
                self.on_warning(value)
            elif kind == "error":
                self.open.pop(number).set_exception(SinewError(**value))
            else:
                self.open.pop(number).set_result(value)

        raise Failed(f"client.js has ended: {(await self.process.stderr.read()).decode()}")


class NodeJsClient(Client):
    """Starts programs that use the package."""

    def command(self, program: str, skip: int = 0, **settings: object) -> list[str]:
        return ["node", str(PROGRAMS / program), json.dumps({"connecting": self.options(skip), **settings})]

    def options(self, skip: int) -> dict[str, object]:
        """On ordinary days the defaults must do, with the balancer as the only address, as for a web page."""
        options: dict[str, object] = {"name": self.name, "servers": self.url("http"), "plain": True}
        if not self.history.is_ordinary:
            options["servers"] = [host.url("http") for host in self.hosts(skip)]
            options["streamTimeout"] = 1000 * (PATIENCE_SECS if self.source else self.deadline)
            options["callTimeout"] = 1000 * self.deadline
            options["maxReconnectDelay"] = 500

        login = self.cluster.login
        if "token_file" in login.sdk:
            options["tokenFile"] = login.sdk["token_file"]
        elif login.user:
            options |= {"user": login.user, "password": login.password}

        return options


class RemoteClient(NodeJsClient):
    """Keeps the history itself, and lets client.js do each operation."""

    most: int | None = 2

    @abc.abstractmethod
    async def use(self, remote: Remote) -> None: ...

    def work(self) -> None:
        asyncio.run(self.start_and_use())

    async def connect_and_use(self, remote: Remote) -> None:
        await remote.ask("ready")
        await self.use(remote)

    async def start_and_use(self) -> None:
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(*self.command("client.js"), stdin=pipe, stdout=pipe, stderr=pipe)
        remote = Remote(process, self.note)
        tasks = [asyncio.create_task(remote.listen()), asyncio.create_task(self.connect_and_use(remote))]

        try:
            # A publisher ends after its last answer, but a reader would wait for ever.
            done: set[asyncio.Task[None]] = set()
            while not done and not (self.source and self.stopping.is_set()):
                done, _ = await asyncio.wait(tasks, timeout=1, return_when=asyncio.FIRST_COMPLETED)

            for task in done:
                task.result()
        finally:
            for task in tasks:
                task.cancel()
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
