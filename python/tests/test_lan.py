"""Embedded peers on several hosts of a local network. Each host is a network namespace."""

import contextlib
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

import pytest
from conftest import PATIENCE, command, pause, program

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("ip"), reason="needs root and iproute2")

OPEN = {"realm": "house", "open": True}

LAMP = """
    import threading

    with sinew.blocking.embedded(mesh=True, **eval(sys.argv[1])) as client, client.subscribe("lamps") as commands:
        threading.Thread(target=list, args=(commands,), daemon=True).start()
        client.serve("lamp", lambda: "on")
        client.settle(60)
        print(client.node.id)
        sys.stdin.read()
"""

SWITCH = """
    async def main():
        async with sinew.embedded(mesh=True, **eval(sys.argv[1])) as client:
            report = await client.publish_acked("lamps", "off", timeout=60)
            print(client.node.realm, report.complete, report.delivered)

    asyncio.run(main())
"""


class Host:
    def __init__(self, stack):
        self.stack = stack
        # Unlike `tmp_path`, this path is short enough for a socket.
        self.home = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))

        holder = self.spawn("unshare", "--net", "sh", "-c", "echo; exec cat")
        assert holder.stdout.readline()
        self.pid = holder.pid
        self.enter = ["nsenter", f"--net=/proc/{self.pid}/ns/net"]
        self.ip("link set lo up")

    def spawn(self, *arguments):
        env = os.environ | dict.fromkeys(["HOME", "TMPDIR", "XDG_RUNTIME_DIR", "XDG_STATE_HOME"], str(self.home))
        process = subprocess.Popen(arguments, env=env, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def ip(self, arguments):
        subprocess.run([*self.enter, "ip", *arguments.split()], check=True)

    def python(self, text, **options):
        return self.spawn(*self.enter, sys.executable, "-u", *program(text), repr(options))

    def lamp(self, **options):
        process = self.python(LAMP, **options)
        process.node = process.stdout.readline().strip()
        assert process.node
        return process

    def sinew(self, arguments):
        process = self.spawn(*self.enter, sys.executable, "-m", "sinew", "--json", *arguments.split())
        return [json.loads(line) for line in printed(process).splitlines()]


def printed(process):
    return process.communicate(timeout=PATIENCE)[0].strip()


@pytest.fixture
def new_host():
    with contextlib.ExitStack() as stack:
        bridge = Host(stack)
        bridge.ip("link add br0 up type bridge mcast_snooping 0")

        def new_host(address=None):
            host = Host(stack)
            bridge.ip(f"link add name p{host.pid} master br0 up type veth peer name eth0 netns {host.pid}")
            host.ip("link set eth0 up")
            if address:
                host.ip(f"addr add {address} dev eth0")
            return host

        yield new_host


def invited(first_host="10.0.0.1"):
    command("realm", "new", "house", "--dir", "secrets", "--at", first_host)
    return {"invite": pathlib.Path("secrets/join").read_text()}


@pytest.mark.parametrize("is_secured", [False, True])
def test_scripts_that_start_together_reach_all_subscribers_without_the_first_host(new_host, is_secured):
    options = invited() if is_secured else OPEN
    first, *others, laptop = (new_host(f"10.0.0.{number}/24") for number in range(1, 6))
    founder = first.lamp(**options)
    for count, host in enumerate(others, 1):
        host.lamp(**options, wait_for_peers=count)
    printed(founder)
    first.ip("link set eth0 down")

    for count in (0, 1):
        scripts = [laptop.python(SWITCH, **options, wait_for_peers=count) for _ in range(2)]
        assert [printed(script) for script in scripts] == ["house True 3"] * 2


def test_a_member_on_the_same_host_stands_for_the_hosts_of_the_invite(new_host):
    options = invited()
    host = new_host("10.0.0.2/24")
    founder = new_host("10.0.0.1/24").lamp(**options)
    host.lamp(**options, wait_for_peers=1)
    printed(founder)

    lookup = """
        with sinew.blocking.embedded(mesh=True, **eval(sys.argv[1])) as client:
            report = client.lookup_report("lamp", timeout=30)
            print(report.complete, len(report.providers))
    """
    assert printed(host.python(lookup, **options)) == "True 1"


def test_a_node_that_finds_nobody_works_alone_and_later_learns_all_members(new_host):
    for number in range(3):
        new_host(f"10.0.0.{number + 1}/24").lamp(**OPEN, wait_for_peers=number)

    impatient = """
        with sinew.blocking.embedded(mesh=True, **eval(sys.argv[1])) as client:
            print(client.publish_acked("lamps", "off").complete)
            while not client.node.peers:
                time.sleep(0.001)
            while not (report := client.publish_acked("lamps", "off", timeout=60)).complete:
                pass
            print(report.delivered)
    """
    laptop = new_host()
    script = laptop.python(impatient, **OPEN)
    assert script.stdout.readline() == "True\n"

    laptop.ip("addr add 10.0.0.9/24 dev eth0")
    assert printed(script) == "3"


def test_peers_meet_in_a_network_with_only_ipv6(new_host):
    new_host("fd77::1/64 nodad").lamp(**OPEN)
    script = new_host("fd77::2/64 nodad").python(SWITCH, **OPEN, bootstrap="fd77::1", wait_for_peers=1)
    assert printed(script) == "house True 1"


@pytest.mark.parametrize("is_secured", [False, True])
def test_the_commands_ask_the_embedded_nodes_of_their_host(new_host, is_secured):
    options = invited() if is_secured else OPEN
    host = new_host("10.0.0.1/24")
    hall = host.lamp(**options, node_name="hall")
    porch = host.lamp(**options, wait_for_peers=1)
    [socket] = host.home.glob(f"*/{porch.pid}-*.admin")
    assert [path.stat().st_mode & 0o777 for path in (socket, socket.parent)] == [0o600, 0o700]

    assert [row["node"] for row in host.sinew("peers")] == [porch.node]
    assert [row["node"] for row in host.sinew(f"peers --admin unix://{socket}")] == [hall.node]

    lines = [line for line in host.sinew("doctor") if line["check"] in ("node", "listener", "peer")]
    verdicts = {(line["check"], line["verdict"]) for line in lines}
    assert verdicts == {("node", "passed"), ("listener", "passed"), ("peer", "passed")}, lines

    def check(flags=""):
        return host.sinew(f"check --window 100ms --cpu-wait-warning 100 {flags}")[0]

    healthy = check("--min-peers 1")
    assert (healthy["code"], healthy["name"]) == (0, "hall"), healthy
    assert check("--realm other")["code"] == check("--admin 127.0.0.1:4600")["code"] == 2

    printed(hall)
    assert list(host.home.glob("*/*.admin")) == [socket]


def test_a_healthy_program_does_not_hide_a_stopped_one_from_check(new_host):
    host = new_host()
    host.lamp(realm="one")
    stopped = host.lamp(realm="two")
    pause(stopped)

    [report] = host.sinew("check --window 100ms --timeout 3s")
    assert report["code"] == 2 and f"/{stopped.pid}-" in report["findings"][0]["detail"]

    stopped.kill()
    stopped.wait()
    [socket] = host.home.glob(f"*/{stopped.pid}-*.admin")
    os.utime(socket, (0, 0))
    assert host.sinew("check --window 100ms --cpu-wait-warning 100")[0]["code"] == 0
    assert not socket.exists()


@pytest.mark.parametrize("has_other_dir", [False, True])
def test_an_embedded_node_does_not_hide_a_dead_daemon_from_check(new_host, has_other_dir):
    host = new_host()
    flags = ["--listen", "tls://127.0.0.1:0", *(["--data-dir", str(host.home / "data")] if has_other_dir else [])]
    daemon = host.spawn(*host.enter, sys.executable, "-m", "sinew", "up", "--json", *flags)
    assert json.loads(daemon.stdout.readline())["event"] == "ready"
    daemon.kill()
    daemon.wait()
    lamp = host.lamp()

    [report] = host.sinew("check")
    assert report["code"] == 2 and f"/{lamp.pid}-" in report["findings"][0]["detail"]
