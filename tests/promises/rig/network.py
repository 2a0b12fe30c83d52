"""A network namespace for each node, on one bridge. The clients are on the bridge, and always reach every node."""

import ipaddress
from collections.abc import Iterable

from suite.launcher import PATIENCE_SECS
from suite.process import Run

from . import shell

BRIDGE = "nodes"
# A long run needs many addresses, because replaced machines do not pass theirs on.
SUBNET = ipaddress.ip_network("10.77.0.0/16")
BRIDGE_IP = str(SUBNET[-2])


def make_bridge() -> None:
    shell("ip", "link", "set", "lo", "up")
    # Without an address of its own, a bridge changes it when ports are added.
    shell("ip", "link", "add", BRIDGE, "address", "02:00:00:00:00:fe", "type", "bridge")
    shell("ip", "address", "add", f"{BRIDGE_IP}/{SUBNET.prefixlen}", "dev", BRIDGE)
    shell("ip", "link", "set", BRIDGE, "up")


def make_namespace(run: Run) -> tuple[int, list[str]]:
    """Returns the id of the process that holds it, and the words that run a command inside it."""
    holder = run.start(["unshare", "--net", "sh", "-c", "echo ready; exec sleep infinity"])
    holder.wait_for("ready", PATIENCE_SECS)
    return holder.child.pid, ["nsenter", "--net", "--target", str(holder.child.pid)]


class Network:
    def __init__(self, run: Run, number: int) -> None:
        pid, self.inside = make_namespace(run)
        self.ip = str(SUBNET[number])

        shell("ip", "link", "add", f"port{number}", "type", "veth", "peer", "name", "eth0", "netns", pid)
        shell("ip", "link", "set", f"port{number}", "master", BRIDGE, "up")
        shell(*self.inside, "sh", "-ec", f"ip address add {self.ip}/{SUBNET.prefixlen} dev eth0; ip link set eth0 up; ip link set lo up")

    def drop_packets_from(self, ips: Iterable[str], only: str = "") -> None:
        chain = f"chain input {{ type filter hook input priority 0; ip saddr {{ {', '.join(ips)} }} {only} drop; }}"
        shell(*self.inside, "nft", f"table ip faults {{ {chain}; }}")

    def unplug(self) -> None:
        shell(*self.inside, "ip", "link", "delete", "eth0")

    def heal(self) -> None:
        shell(*self.inside, "nft", "flush ruleset")
