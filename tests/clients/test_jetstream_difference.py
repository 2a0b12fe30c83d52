"""JetStream differs from nats-server only as the manual says.

`JETSTREAM_SEEDS=0:1000 tests/clients/run SINEW test_jetstream_difference.py --timeout 0` searches wider.
"""

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from difference.jetstream import Scenario
from difference.jetstream_client import Client
from nodes import Nodes, wait_until

SEEDS = range(*map(int, os.environ.get("JETSTREAM_SEEDS", "0:20").split(":")))
OPERATIONS = 50


@pytest.fixture
def original(tmp_path: Path) -> Iterator[int]:
    """The port of a nats-server."""
    server = Path(sys.executable).with_name("nats-server")
    flags = ["-a", "127.0.0.1", "-p", "-1", "-js", "-sd", str(tmp_path), "--ports_file_dir", str(tmp_path)]
    with subprocess.Popen([server, *flags], stderr=subprocess.DEVNULL) as process, contextlib.ExitStack() as stack:
        stack.callback(process.kill)
        [ports] = wait_until(lambda: [text for file in tmp_path.glob("*.ports") if (text := file.read_text())], "the server listens")
        yield int(json.loads(ports)["nats"][0].rsplit(":", 1)[1])


def compare(seed: int, ports: list[int]) -> str:
    """Returns the operations up to the first difference, if there is one."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Client(port)) for port in ports]
        watchers = [stack.enter_context(Client(port)) for port in ports]
        scenario = Scenario(seed, clients, watchers)
        try:
            scenario.run(OPERATIONS)
        except (AssertionError, TimeoutError) as difference:
            return "\n".join([*(" ".join(line.split()) for line in scenario.history), f"seed {seed}: {difference}"])
    return ""


def test_random_operations_have_the_same_effect(original: int, nodes: Nodes) -> None:
    ports = [original, nodes.node().port("nats")]
    with ThreadPoolExecutor(10) as pool:
        reports = [report for report in pool.map(lambda seed: compare(seed, ports), SEEDS) if report]

    print(*reports, sep="\n\n")
    assert len(reports) == 0
