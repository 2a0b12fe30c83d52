"""A routed network with NATs and delays. The checker's own namespace is the router in the middle.

Multicast does not cross it, so only the hosts on the one LAN can find each other by mDNS.
"""

import pathlib
import sys
from collections.abc import Iterable

from suite.process import Run

from ..rig import shell
from ..rig.host import PATIENCE_SECS
from ..rig.network import make_namespace
from .roles import Role

DELAY_DEVICE = "slow"
DELAY_TABLE = 7
# The number of the network that several hosts share.
LAN = 250
NAT_RULES = """table ip nat {
    chain out { type nat hook postrouting priority 100; oifname eth0 masquerade %s; }
    chain unasked { type filter hook input priority 0; iifname eth0 drop; }
}"""


def script(inside: list[str], *commands: str) -> None:
    shell(*inside, "sh", "-ec", "\n".join(commands))


class Site:
    """The network of one host, with its NAT if it has one."""

    def __init__(self, run: Run, role: Role, number: int) -> None:
        self.number = LAN if role.is_on_lan else number
        self.subnet = f"10.78.{self.number}.0/24"
        self.has_nat = role.nat != "none"
        self.last_byte = number + 1 if role.is_on_lan else 1

        pid, self.edge = make_namespace(run)
        self.inside = self.edge
        attach = f"ip link set site{number} master lan" if role.is_on_lan else f"ip address add 10.78.{number}.254/24 dev site{number}"
        script([], f"ip link add site{number} up type veth peer name eth0 netns {pid}", attach)

        if self.has_nat:
            pid, self.inside = make_namespace(run)
            script(self.edge, f"ip link add lan up type veth peer name eth0 netns {pid}", f"ip address add 192.168.{number}.254/24 dev lan")
            script(self.edge, "echo 1 >/proc/sys/net/ipv4/ip_forward")
            shell(*self.edge, "nft", NAT_RULES % ("fully-random" if role.nat == "symmetric" else ""))

        if role.delay_secs:
            script([], *(f"ip rule add {end} {self.subnet} lookup {DELAY_TABLE} pref 20" for end in ("from", "to")))

        if role.uplink:
            script(self.edge, f"tc qdisc add dev eth0 root tbf rate {role.uplink} burst 16k latency 50ms")

        self.plug_in()

    @property
    def ip(self) -> str:
        """The address that other hosts see."""
        return f"10.78.{self.number}.{self.last_byte}"

    def plug_in(self) -> None:
        networks = [(self.edge, "10.78"), (self.inside, "192.168")] if self.has_nat else [(self.edge, "10.78")]
        for inside, prefix in networks:
            script(
                inside,
                "ip link set lo up",
                f"ip address add {prefix}.{self.number}.{self.last_byte}/24 dev eth0",
                "ip link set eth0 up",
                f"ip route add default via {prefix}.{self.number}.254",
            )

    def unplug(self) -> None:
        """The host and its NAT lose their addresses, and `plug_in` gives them new ones."""
        self.last_byte = self.last_byte % 250 + 1
        for inside in (self.inside, self.edge):
            shell(*inside, "ip", "-4", "address", "flush", "dev", "eth0")


def make_internet(run: Run, roles: list[Role]) -> dict[str, Site]:
    # A delayed packet comes back through another device than its source suggests.
    script([], "ip link set lo up", "cd /proc/sys/net/ipv4", "echo 1 >ip_forward", "echo 0 | tee conf/*/rp_filter")

    line = run.start([sys.executable, pathlib.Path(__file__).with_name("delay_line.py"), DELAY_DEVICE, *(role.delay_secs for role in roles)])
    line.wait_for("ready", PATIENCE_SECS)
    script(
        [],
        f"ip link set {DELAY_DEVICE} up txqueuelen 5000",
        f"ip route add default dev {DELAY_DEVICE} table {DELAY_TABLE}",
        f"ip rule add iif {DELAY_DEVICE} lookup main pref 10",
        "ip rule add iif lo lookup main pref 11",
        # As on the internet, a packet for a private address behind a NAT gets no answer.
        "ip route add blackhole default",
    )

    # Without an address of its own, a bridge changes it when ports are added.
    script([], "ip link add lan address 02:00:00:00:00:fe up type bridge mcast_snooping 0", f"ip address add 10.78.{LAN}.254/24 dev lan")

    return {role.name: Site(run, role, number) for number, role in enumerate(roles) if not role.beside}


def split_off(sites: Iterable[Site]) -> None:
    """These sites reach only each other. A host on the LAN takes the whole LAN with it."""
    side = "{ " + ", ".join({site.subnet for site in sites}) + " }"
    rules = f"ip saddr {side} ip daddr != {side} drop; ip saddr != {side} ip daddr {side} drop;"
    shell("nft", f"table ip faults {{ chain split {{ type filter hook forward priority 0; {rules} }}; }}")


def heal() -> None:
    shell("nft", "flush ruleset")
