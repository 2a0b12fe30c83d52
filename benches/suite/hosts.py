"""Hosts in network namespaces, on one switch or each behind a NAT, with a count of their bytes. Needs root."""

import dataclasses
import pathlib
import subprocess

from .process import Failed, Run

ETHERNET_HEADER_BYTES = 14
# A new port for each destination, and nothing comes in unasked.
CARRIER_NAT = """table ip nat {
    chain out { type nat hook postrouting priority 100; oifname eth0 masquerade fully-random; }
    chain in { type filter hook input priority 0; iifname eth0 ct state new drop; }
}"""
COUNTER = "table ip count { chain out { type filter hook postrouting priority 0; oifname eth0 counter; }; }"


def new_host(run: Run) -> tuple[int, list[str]]:
    """The process that holds a host's namespaces, and the prefix that runs a command there.

    Like a real host, it has shared memory of its own. Otherwise Zenoh's large messages would bypass the network.
    """
    holder = run.start(["unshare", "-n", "-m", "sh", "-c", "mount -t tmpfs tmpfs /dev/shm && echo ready && exec sleep infinity"])
    holder.wait_for("^ready")
    return holder.child.pid, ["nsenter", "-n", "-m", "-t", str(holder.child.pid)]


class Namespace:
    def __init__(self, run: Run) -> None:
        self.pid, self.prefix = new_host(run)

        # Router solicitations would count as the host's traffic.
        self.execute("sysctl", "-qw", "net.ipv6.conf.default.disable_ipv6=1", "net.ipv4.ip_forward=1")
        self.ip("link set lo up")

    def execute(self, *command: str, text: str = "") -> None:
        done = subprocess.run([*self.prefix, *command], input=text, text=True, capture_output=True, check=False)
        if done.returncode:
            raise Failed(f"{' '.join(command)} has failed: {done.stderr.strip()}")

    def ip(self, *commands: str) -> None:
        self.execute("ip", "-batch", "-", text="\n".join(commands))

    def connect(self, port: str, other: "Namespace", address: str) -> None:
        """Lays a cable to the other namespace's eth0. Without segmentation offload, each packet counts with its headers."""
        self.ip(f"link add {port} gso_max_segs 1 up type veth peer name eth0 gso_max_segs 1 netns {other.pid}")
        other.ip(f"addr add {address}/24 dev eth0", "link set eth0 up")


@dataclasses.dataclass
class Host:
    name: str
    address: str
    inside: Namespace
    # The namespace and the interface at the other end of its cable.
    outside: Namespace
    port: str
    is_counting: bool = False

    def bytes(self) -> int:
        """Sent and received so far, with IP headers."""
        lines = pathlib.Path(f"/proc/{self.outside.pid}/net/dev").read_text().splitlines()
        counters = next(line for line in lines if line.strip().startswith(f"{self.port}:")).split(":")[1].split()
        octets = int(counters[0]) + int(counters[8])
        packets = int(counters[1]) + int(counters[9])
        return octets - packets * ETHERNET_HEADER_BYTES

    def offered(self) -> int:
        """What it has tried to send so far, also if its link has dropped that. Counts from the first call."""
        if not self.is_counting:
            self.inside.execute("nft", "-f", "-", text=COUNTER)
            self.is_counting = True
        listed = subprocess.check_output([*self.inside.prefix, "nft", "list", "table", "ip", "count"], text=True)
        return int(listed.split(" bytes ")[1].split()[0])

    def limit(self, rate: str) -> None:
        """Slows both directions down, with a buffer of 300 ms."""
        for namespace, device in (self.inside, "eth0"), (self.outside, self.port):
            namespace.execute("tc", "qdisc", "replace", "dev", device, "root", "tbf", "rate", rate, "burst", "4k", "latency", "300ms")

    def set_plugged(self, is_plugged: bool) -> None:
        """The host keeps its interface and its address."""
        self.outside.ip(f"link set {self.port} {'master switch' if is_plugged else 'nomaster'}")
        if is_plugged:
            # The switch would copy the packets for an unplugged host to all others, and they would count there.
            self.outside.ip(f"link set {self.port} type bridge_slave flood off")


class Network:
    """`subnet` is the first three numbers of the addresses on its switch."""

    def __init__(self, run: Run, subnet: str) -> None:
        self.run = run
        self.subnet = subnet
        self.count = 0
        self.switch = Namespace(run)
        self.switch.ip("link add switch up type bridge mcast_snooping 0")

    def add_host(self) -> Host:
        self.count += 1
        name = f"host{self.count}"
        host = Host(name, f"{self.subnet}.{self.count}", Namespace(self.run), self.switch, name)

        self.switch.connect(name, host.inside, host.address)
        host.set_plugged(True)
        host.inside.ip("route add 224.0.0.0/4 dev eth0")
        return host

    def add_host_behind_nat(self) -> Host:
        router = self.add_host()
        router.inside.execute("nft", "-f", "-", text=CARRIER_NAT)
        subnet = f"10.64.{self.count}"
        host = Host(router.name, f"{subnet}.2", Namespace(self.run), router.inside, "lan")

        router.inside.connect("lan", host.inside, host.address)
        router.inside.ip(f"addr add {subnet}.1/24 dev lan")
        host.inside.ip(f"route add default via {subnet}.1")
        return host
