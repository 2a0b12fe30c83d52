"""Nodes on unusual hosts, and on hosts that take something away for a moment."""

import contextlib
import shutil
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from hosts import Host, bridged, ip
from nodes import SINEW, Node, Nodes, environment, sinew, wait_until

EVERYWHERE = ("--open", "--listen=quic://0.0.0.0:0", "--mesh=/ip4/0.0.0.0/udp/0/quic-v1", "--mesh=/ip4/0.0.0.0/tcp/0")

# The filter of systemd's RestrictAddressFamilies: socket(AF_NETLINK, ...) fails.
WITHOUT_NETLINK = """
import ctypes, errno, os, platform, socket, struct, sys
call = {"x86_64": 41, "aarch64": 198}[platform.machine()]
steps = [(0x20, 0, 0, 0), (0x15, 0, 3, call), (0x20, 0, 0, 16), (0x15, 0, 1, socket.AF_NETLINK), (6, 0, 0, 0x50000 | errno.EAFNOSUPPORT), (6, 0, 0, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
assert ctypes.CDLL(None).prctl(22, 2, struct.pack("HP", len(steps), ctypes.addressof(code)), 0, 0) == 0
os.execv(sys.argv[1], sys.argv[1:])
"""


class Daemon(Node):
    """A node with only the given listeners, which `prefix` starts."""

    def __init__(self, nodes: Nodes, *arguments: str, prefix: Sequence[str] = ()) -> None:
        self.home = nodes.home
        self.directory = nodes.home / f"node{len(nodes.started)}"
        self.log = self.directory.with_suffix(".log")
        self.command = [*prefix, SINEW, "up", "--json", "--data-dir", self.directory, "--admin=127.0.0.1:0", *arguments]
        self.start()
        nodes.started.append(self)


def with_files(files: dict[str, Path]) -> list[str]:
    """A prefix for a command that sees other files at these paths."""
    mounts = "".join(f"mount --bind {file} {path}; " for path, file in files.items())
    return ["unshare", "--mount", "sh", "-ec", mounts + 'exec "$@"', "-"]


def meet(*nodes: Node) -> None:
    wait_until(lambda: all(node.metric("sinew_peers") == len(nodes) - 1 for node in nodes), "the nodes have met")


def places(addresses: list[str]) -> set[str]:
    """`IP/udp` or `IP/tcp` of each multiaddress."""
    return {"/".join(address.split("/")[2:4]) for address in addresses}


def test_removed_sockets_and_notes_are_put_back(nodes: Nodes) -> None:
    def start() -> Node:
        unix = f"--listen=unix://{nodes.home}/{len(nodes.started)}.sock"
        return Daemon(nodes, "--set=mesh.meet=true", "--listen=quic://127.0.0.1:0", unix, prefix=["env", f"TMPDIR={nodes.home}"])

    def files() -> set[Path]:
        return {*nodes.home.glob("sinew-mesh-*/*"), *nodes.home.glob("*.sock"), *nodes.home.glob("node*/backup.sock")}

    first, second = start(), start()
    first.stop()
    before = files()
    assert {path.suffix for path in before} == {"", ".link", ".sock"}

    for path in before:
        path.unlink()
    shutil.rmtree(next(nodes.home.glob("sinew-mesh-*")), ignore_errors=True)
    wait_until(lambda: files() == before, "the files are back")
    sinew(nodes.home, "pub", "a", "b", "--server", second.url("unix"))

    second.stop()
    assert not files()


def test_multicast_dns_starts_once_its_port_is_free(nodes: Nodes) -> None:
    with bridged():
        with socket.socket(type=socket.SOCK_DGRAM) as holder:
            holder.bind(("", 5353))
            first, second = Daemon(nodes, *EVERYWHERE), Daemon(nodes, *EVERYWHERE)
            wait_until(lambda: "5353" in first.log.read_text(), "the log names the port")
            assert b"5353" in sinew(nodes.home, "doctor", "--admin", first.ready["admin"].removeprefix("http://"), check=False).stdout

        meet(first, second)


def test_a_node_names_its_own_end_of_a_vpn_and_follows_its_interfaces(nodes: Nodes) -> None:
    with bridged():
        ip("addr add 10.8.0.6 peer 10.8.0.5 dev lan")
        node = Daemon(nodes, *EVERYWHERE, "--set=mesh.mdns=false")
        assert places(node.ready["mesh"]) == {"10.8.0.6/udp", "10.8.0.6/tcp", "10.9.0.100/udp", "10.9.0.100/tcp"}

        ip("addr del 10.9.0.100/24 dev lan\naddr del 10.8.0.6 peer 10.8.0.5 dev lan\naddr add 10.7.0.2/24 dev lan")
        wait_until(lambda: places(node.api("node")["mesh"]["addresses"]) == {"10.7.0.2/udp", "10.7.0.2/tcp"}, "it has moved")


def test_a_node_without_netlink_joins_and_knows_its_address(nodes: Nodes) -> None:
    with bridged():
        first = Host(nodes)
        second = Daemon(nodes, *EVERYWHERE, f"--bootstrap={first.address}", prefix=[sys.executable, "-c", WITHOUT_NETLINK])

        assert places(second.ready["mesh"]) == {"10.9.0.100/udp", "10.9.0.100/tcp"}
        meet(first, second)
        assert "netlink" in second.log.read_text()


@pytest.mark.parametrize("listener", ["/ip6/::/udp/4500/quic-v1", "/ip6/::/tcp/4500"])
def test_a_bootstrap_address_may_be_link_local(nodes: Nodes, listener: str) -> None:
    if not Path("/proc/net/if_inet6").exists():
        pytest.skip("this machine has no IPv6")

    with bridged():
        first = Host(nodes, f"--mesh={listener}", "--set=mesh.mdns=false")
        ip("addr add fe80::1/64 dev eth0 nodad", "nsenter", "--net", "--target", str(first.process.pid))
        ip("addr add fe80::2/64 dev lan nodad")

        meet(first, Daemon(nodes, *EVERYWHERE, "--set=mesh.mdns=false", "--bootstrap=fe80::1%lan"))


@contextlib.contextmanager
def name_server(address: str) -> Iterator[None]:
    """Gives every name the address 127.0.0.1."""

    def serve() -> None:
        while (received := server.recvfrom(512))[0]:
            query, client = received
            question = query[12 : query.index(0, 12) + 5]
            record = b"\xc0\x0c\0\1\0\1\0\0\0\x3c\0\4\x7f\0\0\1" if question[-4:-2] == b"\0\1" else b""
            server.sendto(query[:2] + b"\x81\x80\0\1\0" + bytes([bool(record)]) + b"\0\0\0\0" + question + record, client)

    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind((address, 53))
        serving = threading.Thread(target=serve)
        serving.start()
        try:
            yield
        finally:
            server.sendto(b"", (address, 53))
            serving.join()


def test_a_dead_first_name_server_keeps_out_neither_a_node_nor_a_command(nodes: Nodes) -> None:
    (nodes.home / "resolv").write_text("nameserver 127.0.0.2\nnameserver 127.0.0.3\noptions timeout:6\n")
    (nodes.home / "nsswitch").write_text("hosts: dns\n")
    prefix = with_files({"/etc/resolv.conf": nodes.home / "resolv", "/etc/nsswitch.conf": nodes.home / "nsswitch"})

    with socket.socket(type=socket.SOCK_DGRAM) as silent, name_server("127.0.0.3"):
        silent.bind(("127.0.0.2", 53))
        first = nodes.node(listen=())
        publish = [*prefix, SINEW, "pub", "a", "b", f"--server=tls://one.test:{first.port('tls')}"]

        with subprocess.Popen(publish, env=environment(nodes.home)) as command:
            bootstrap = first.ready["mesh"][0].replace("ip4/127.0.0.1", "dns4/one.test")
            meet(first, Daemon(nodes, "--listen=tls://127.0.0.1:0", "--mesh=127.0.0.1:0", f"--bootstrap={bootstrap}", prefix=prefix))
        assert command.returncode == 0


def test_a_node_knows_the_size_of_its_machine_without_meminfo(nodes: Nodes) -> None:
    listeners = ("--listen=tls://127.0.0.1:0", "--mesh=off")
    usual, confined = Daemon(nodes, *listeners), Daemon(nodes, *listeners, prefix=with_files({"/proc/meminfo": Path("/dev/null")}))

    assert confined.metric("sinew_process_memory_limit_bytes") >= usual.metric("sinew_process_memory_limit_bytes") > 0


def test_a_data_directory_may_be_too_deep_for_a_socket(tmp_path: Path) -> None:
    home = tmp_path / ("deep" * 30)
    home.mkdir()

    with Nodes(home) as nodes:
        node = Daemon(nodes, "--mesh=off")
        node.sinew("pub", "a", "b")
        assert "too long for a Unix socket" in node.log.read_text()
