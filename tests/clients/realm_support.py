"""A node with an access list, and logins that reach it by every protocol."""

import http.client
import json
import shlex
import subprocess
from typing import Any

from nodes import PATIENCE, Node, Nodes, sinew


def start(nodes: Nodes, port: int, *arguments: str, protocols: tuple[str, ...] = ("nats", "mqtt", "http")) -> Node:
    """The realm's key names the node's address, so its port is fixed."""
    sinew(nodes.home, "realm", "new", "plant", "--at", f"127.0.0.1:{port}", "--dir", nodes.home / "realm")
    return nodes.node(f"--set=join_file={nodes.home}/realm/join", *arguments, listen=(f"quic://127.0.0.1:{port}", *protocols))


class Login:
    """A role with two clients: one has a password, and one a key for the command line."""

    def __init__(self, node: Node, name: str, flags: str) -> None:
        self.node = node
        self.name = name
        self.change(flags)

        granted = json.loads(sinew(node.home, "grant", name, "--role", name, "--secret", "--json").stdout)
        self.token = granted["token"]
        self.pair = (name, granted["secret"])
        sinew(node.home, "grant", f"{name}-key", "--role", name, cwd=node.home)
        self.identity = f"--identity={node.home}/{name}-key.id"

    def change(self, flags: str) -> None:
        sinew(self.node.home, "role", self.name, *shlex.split(flags), "--yes")

    def cli(self, line: str) -> subprocess.CompletedProcess[bytes]:
        return self.node.sinew(*shlex.split(line), self.identity, f"--timeout={PATIENCE - 5}s", check=False)

    def http(self, line: str, body: str | None = None) -> tuple[int, str]:
        """Sends `METHOD PATH`. Returns the status, and the body unless it goes on."""
        connection = http.client.HTTPConnection("127.0.0.1", self.node.port("http"), timeout=PATIENCE)
        try:
            connection.request(*line.split(), body, {"Authorization": f"Bearer {self.token}"})
            with connection.getresponse() as response:
                return response.status, "" if response.chunked else response.read().decode()
        finally:
            connection.close()

    def ok(self, line: str, body: str | None = None) -> Any:
        status, text = self.http(line, body)
        assert status < 300, f"{line}: {text}"
        return json.loads(text or "null")
