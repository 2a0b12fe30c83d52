"""A server that only copies bytes from its publisher to its subscriber: the limit of the machine for a transport."""

import pathlib

from .certificate import pem_file
from .process import Run, Servers, free_port
from .sinew import TRANSPORTS


class BareRelay:
    topic = "bench.t"

    def __init__(self, drivers: pathlib.Path, transport: str) -> None:
        self.transport, self.name = transport, f"bare relay, {TRANSPORTS[transport]}"
        self.program = [drivers / "relay", "--tls", pem_file()]

    def start(self, run: Run) -> Servers:
        place = run.scratch / "relay.sock" if self.transport == "unix" else f"127.0.0.1:{free_port()}"
        return RelayServer(run, self.program, f"{self.transport}://{place}")


class RelayServer(Servers):
    def __init__(self, run: Run, program: list[object], url: str) -> None:
        self.processes, self.servers = [run.start([*program, "serve", url])], [url]
        self.processes[0].wait_for("^ready")
