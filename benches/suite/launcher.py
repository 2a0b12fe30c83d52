"""Starts and stops a node, for all benchmarks and for the tests that are written in Python."""

import json
import pathlib
import urllib.request
from collections.abc import Sequence
from typing import Any, Self

from .process import Failed, Process, Run

READY = r'^\{.*"event":\s*"ready".*\}'
PATIENCE_SECS = 90
# A proxy from the environment could not reach the node.
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Node:
    """A `sinew up` that ends with its `Run`. It keeps its data directory when it is started again.

    `prefix` is a command that runs the binary in its own place, such as `env` or `nsenter`.
    """

    process: Process
    ready: dict[str, Any]

    def __init__(self, run: Run, binary: object, directory: pathlib.Path, flags: Sequence[object] = (), prefix: Sequence[object] = ()) -> None:
        self.run = run
        self.binary = binary
        self.directory = directory
        self.name = directory.name
        self.flags = list(flags)
        self.prefix = list(prefix)
        self.starts = 0

    def launch(self) -> None:
        """Does not wait, so that nodes which need each other can start together."""
        self.starts += 1
        command = [*self.prefix, self.binary, "up", "--json", "--data-dir", self.directory, *self.flags]
        self.process = Process(command, self.run.scratch, label=f"{self.name}-{self.starts:03}-")
        self.run.stack.callback(self.process.stop)

    def wait_until_ready(self, secs: float = PATIENCE_SECS) -> None:
        self.ready = json.loads(self.process.wait_for(READY, secs).group(0))

    def start(self, secs: float = PATIENCE_SECS) -> Self:
        self.launch()
        self.wait_until_ready(secs)
        return self

    def is_running(self) -> bool:
        return self.starts > 0 and self.process.child.poll() is None

    def drain(self, secs: float = PATIENCE_SECS) -> None:
        """Fails unless the node exits with 0."""
        self.process.signal("SIGTERM")
        self.process.end(secs)

    def kill(self) -> None:
        self.process.child.kill()
        self.process.stop()

    def url(self, scheme: str) -> str:
        """Of the first listener with this scheme."""
        urls: list[str] = [*self.ready["client"], *self.ready.get("protocols", [])]
        return next(url for url in urls if url.startswith(f"{scheme}://"))

    def address(self, scheme: str) -> str:
        return self.url(scheme).removeprefix(f"{scheme}://")

    def page(self, path: str) -> str:
        """From the admin server."""
        if not self.is_running():
            raise Failed(f"{self.name} ended with {self.process.child.returncode}: {self.process.complaint()}")

        request = urllib.request.Request(self.ready["admin"].rstrip("/") + path)
        if (token := self.directory / "admin-token").exists():
            request.add_header("Authorization", f"Bearer {token.read_text().strip()}")

        with DIRECT.open(request, timeout=PATIENCE_SECS) as answer:
            return str(answer.read().decode())

    def metric(self, name: str, *labels: str) -> float:
        """The sum of the samples that have all of these labels."""
        samples = [line for line in self.page("/metrics").splitlines() if line.startswith((f"{name} ", f"{name}{{"))]
        return sum(float(line.split()[-1]) for line in samples if all(label in line for label in labels))
