"""Nodes in network namespaces of their own, which a test can cut off from each other and still reach itself."""

import contextlib
import ctypes
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from nodes import SINEW, Node, Nodes

CLONE_NEWNET = 0x40000000


def ip(commands: str, *prefix: str) -> None:
    subprocess.run([*prefix, "ip", "-batch", "-"], input=commands + "\n", text=True, check=True)


def isolate() -> None:
    """Puts this thread, and all that it starts from now on, into a new network with only a loopback device."""
    assert ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0
    ip("link set lo up")


@contextlib.contextmanager
def bridged() -> Iterator[None]:
    """Puts this thread into a new network with a bridge, so that other tests see no further interface."""
    with Path("/proc/thread-self/ns/net").open() as former:
        isolate()
        try:
            ip("link add lan address 02:00:00:00:01:00 type bridge\naddr add 10.9.0.100/24 dev lan\nlink set lan up")
            yield
        finally:
            assert ctypes.CDLL(None).setns(former.fileno(), CLONE_NEWNET) == 0


class Host(Node):
    """A node at the bridge, which joins the first one. Its namespace ends with its process."""

    def __init__(self, nodes: Nodes, *arguments: str, prefix: Sequence[str] = ()) -> None:
        number = len(nodes.started) + 1
        self.address = f"10.9.0.{number}"
        self.home = nodes.home
        self.directory = nodes.home / f"host{number}"
        self.log = self.directory.with_suffix(".log")

        with subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
            assert holder.stdout
            holder.stdout.readline()
            inside = ["nsenter", "--net", "--target", str(holder.pid)]
            ip(f"link add v{number} type veth peer name eth0 netns {holder.pid}\nlink set v{number} master lan up")
            ip(f"link set lo up\naddr add {self.address}/24 dev eth0\nlink set eth0 up", *inside)

            self.command = [*inside, *prefix, SINEW, "up", "--json", "--open", "--data-dir", self.directory, "--admin", f"{self.address}:4600"]
            self.command += [f"--listen={scheme}://{self.address}:0" for scheme in ("tls", "nats", "mqtt")]
            self.command += ["--mesh", f"/ip4/{self.address}/tcp/4500", *arguments]
            self.command += ["--bootstrap", "/ip4/10.9.0.1/tcp/4500"] if number > 1 else []
            self.start()
        nodes.started.append(self)

    def cut_off(self, *others: "Host") -> None:
        """Its packets for the others go to a hardware address that nobody has, and so do theirs for it."""
        self.change_paths("neigh replace {} lladdr 02:00:00:00:00:00 dev eth0", others)

    def heal(self, *others: "Host") -> None:
        self.change_paths("neigh del {} dev eth0", others)

    def change_paths(self, command: str, others: tuple["Host", ...]) -> None:
        for other in others:
            for source, target in (self, other), (other, self):
                ip(command.format(target.address), "nsenter", "--net", "--target", str(source.process.pid))
