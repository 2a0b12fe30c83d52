"""A secured realm of embedded peers, without a special host. Each host is a network namespace."""

import json
import pathlib
import shutil
import subprocess
import sys
import time

import pytest
import test_lan
from conftest import PATIENCE, wait_until
from test_lan import SWITCH, printed

pytestmark = test_lan.pytestmark
new_host = test_lan.new_host

# Prints the number of its peers for each line of input.
MEMBER = """
    import threading
    with sinew.blocking.embedded(mesh=True, **eval(sys.argv[1])) as client, client.subscribe("lamps") as lamps:
        threading.Thread(target=list, args=[lamps], daemon=True).start()
        client.settle(60)
        print(client.node.id)
        for _ in sys.stdin:
            print(len(client.node.peers))
"""

REFUSED = """
    try:
        with sinew.blocking.embedded(mesh=True, **eval(sys.argv[1])) as client:
            print("peers:", len(client.node.peers), "delivered:", client.publish_acked("lamps", "off").delivered)
    except sinew.Error as error:
        print(error)
"""

GUEST = """
import sys, urllib.request as web
request = web.Request(sys.argv[1], b"", {"Authorization": "Bearer " + sys.argv[2]})
try:
    web.build_opener(web.ProxyHandler({})).open(request)
    print("admitted")
except web.HTTPError as error:
    print(error.code, error.read().decode())
"""


class Operator:
    def __init__(self, host, flags=""):
        self.host = host
        self.invite = self.run(f"realm new house {flags}")["join_file"]

    def run(self, arguments):
        line = [*self.host.enter, "env", f"XDG_RUNTIME_DIR={self.host.home}", sys.executable, "-m", "sinew", "--json"]
        done = subprocess.run([*line, *arguments.split()], capture_output=True, text=True, timeout=PATIENCE)
        assert done.returncode == 0, done.stderr
        self.said = done.stderr
        return json.loads(done.stdout)

    def password(self, name):
        return self.run(f"grant {name} --secret --plain --publish door")["token"]

    def log_in(self, server, token):
        return printed(self.host.spawn(*self.host.enter, sys.executable, "-c", GUEST, f"{server}/pub/door", token))


def member(host, **options):
    process = host.python(MEMBER, **options)
    process.node = process.stdout.readline().strip()
    assert process.node
    return process


def peers(process):
    print(file=process.stdin, flush=True)
    return int(process.stdout.readline())


@pytest.fixture
def hosts(new_host):
    return [new_host(f"10.0.0.{number}/24") for number in range(1, 5)]


def test_one_command_expels_all_programs_of_a_device(hosts):
    desk, pc, laptop, phone = hosts
    operator = Operator(desk)
    assert operator.invite == "house.join"
    first = member(pc, invite="house.join")
    for name in ("laptop", "phone"):
        operator.run(f"invite {name} --device")

    programs = [member(laptop, invite="laptop.join", node_name="laptop", data_dir=dir) for dir in (None, "state")]
    wait_until(lambda: peers(first) == 2)
    assert [change["id"].split(".")[0] for change in operator.run("revoke laptop --yes")["changes"]].count("nodes") == 0
    wait_until(lambda: peers(first) == 0)

    for process in programs:
        process.kill()
    assert "expelled" in printed(laptop.python(REFUSED, invite="laptop.join"))
    for invite in ("phone.join", "house.join"):
        assert printed(phone.python(SWITCH, invite=invite)) == "house True 1"


def test_an_invite_alone_joins_the_realm(hosts):
    desk, pc, laptop, _ = hosts
    Operator(desk)
    member(pc, invite="house.join")
    script = """
        with sinew.blocking.embedded(**eval(sys.argv[1])) as client:
            print(client.publish_acked("lamps", "off").delivered)
    """
    assert printed(laptop.python(script, invite="house.join")) == "1"


def test_no_way_of_meeting_admits_a_node_without_a_valid_invite(hosts):
    desk, pc, other, _ = hosts
    operator = Operator(desk)
    first = member(pc, invite="house.join")
    operator.run("invite lost --device")
    operator.run("revoke lost --yes")
    revoked = pathlib.Path("lost.join").read_text().split()[0]
    valid = operator.run("invite")["invite"]
    expired = operator.run("invite --for 1s")["invite"]
    time.sleep(1)

    quiet = {"settings": {"mesh.mdns": False, "store.expected": False}}
    for number, (host, way) in enumerate([(other, {}), (pc, quiet), (other, quiet | {"bootstrap": "10.0.0.2"})]):
        stranger = host.python(REFUSED, realm="house", open=True, **way)
        states = {f"{number}-expired": expired, f"{number}-revoked": revoked}
        invited = [host.python(REFUSED, invite=invite, data_dir=state, **way) for state, invite in states.items()]

        assert all("no valid access list" in printed(process) for process in invited)
        assert not any(pathlib.Path(state, "access.toml").exists() for state in states)
        result, _, error = printed(stranger).partition("\n")
        assert (result, "has not reached its realm" in error) == ("peers: 0 delivered: 0", "bootstrap" in way)
        wait_until(lambda: peers(first) == 0)
        assert printed(host.python(SWITCH, invite=valid, data_dir=f"{number}-valid", **way)) == "house True 1"


@pytest.mark.skipif(not shutil.which("nft"), reason="needs nftables")
@pytest.mark.parametrize("protocol", ["udp", "tcp"])
def test_a_named_host_needs_only_its_mesh_port(hosts, protocol):
    desk, pc, other, _ = hosts
    rules = f"type filter hook input priority 0; policy drop; iif lo accept; {protocol} dport 4500 accept;"
    subprocess.run([*pc.enter, "nft", f"table inet wall {{ chain input {{ {rules} }}; }}"], check=True)

    operator = Operator(desk, "--at 10.0.0.2 --dir secrets")
    options = {"invite": operator.invite, "settings": {"mesh.mdns": False}}
    member(pc, **options)
    member(other, **options, wait_for_peers=1)

    wait_until(lambda: [node["state"] for node in operator.run("realm")["nodes"]] == ["current"] * 2)
    assert operator.run("role reader --subscribe a")["nodes"] == 2
    assert operator.run("role writer --publish a --server quic://10.0.0.3")["nodes"] == 2


@pytest.mark.parametrize("can_save", [True, False])
def test_two_workers_that_restart_beside_a_revoked_device_keep_it_out(hosts, can_save):
    desk, pc, web, laptop = hosts
    operator = Operator(desk)
    first = member(pc, invite="house.join")
    guest, owner = operator.password("guest"), operator.password("owner")
    operator.run("invite laptop --device")
    operator.run("invite web --device")
    if not can_save:
        (web.home / "sinew-lists").touch()

    servers = [f"http://10.0.0.3:{port}" for port in (4700, 4701)]
    workers = [member(web, invite="web.join", listen=server) for server in servers]
    member(laptop, invite="laptop.join")
    assert [operator.log_in(server, guest) for server in servers] == ["admitted"] * 2
    operator.run("revoke laptop --yes")
    operator.run("revoke guest --yes")
    wait_until(lambda: any("revoked." in path.read_text() for path in laptop.home.glob("sinew-lists/*.json")))
    for process in (first, *workers):
        printed(process)

    workers = [member(web, invite="web.join", listen=server) for server in servers]
    wait_until(lambda: [peers(worker) for worker in workers] == [1, 1])
    if can_save:
        assert [path.stat().st_mode & 0o777 for path in web.home.glob("sinew-lists/*.json")] == [0o600]
    else:
        for answer in (operator.log_in(server, token) for server in servers for token in (guest, owner)):
            assert answer.startswith("503") and "no confirmed access list" in answer
        operator.run("realm")

    assert [operator.log_in(server, guest)[:2] for server in servers] == ["40"] * 2
    assert [operator.log_in(server, owner) for server in servers] == ["admitted"] * 2


def test_saving_the_list_of_a_join_file_does_not_confirm_it(hosts):
    desk, pc, web, _ = hosts
    operator = Operator(desk)
    first = member(pc, invite="house.join")
    guest = operator.password("guest")
    operator.run("invite web --device")
    printed(first)

    server = "http://10.0.0.3:4700"
    for settings, answer in [({"trust_join_file": True}, "admitted"), ({}, "503")]:
        worker = member(web, invite="web.join", listen=server, settings=settings)
        assert operator.log_in(server, guest).startswith(answer)
        printed(worker)

    member(web, invite="web.join", listen=server)
    member(pc, invite="house.join")
    wait_until(lambda: operator.log_in(server, guest) == "admitted")


def test_no_command_waits_for_a_key_that_has_ended(hosts):
    desk, pc, laptop, _ = hosts
    operator = Operator(desk)
    first = member(pc, invite="house.join", node_name="pc")
    stolen, closed, killed = (member(laptop, invite="house.join", node_name=name) for name in ("a", "b", "c"))

    # The other nodes get lines, because their invite ends.
    assert operator.run("revoke a --yes")["nodes"] == 3
    assert closed.node in operator.said and f"sinew revoke {killed.node}" in operator.said
    assert f"sinew revoke {first.node}" not in operator.said

    printed(closed)
    for process in (stolen, killed):
        process.kill()
    outcome = operator.run("role reader --subscribe a")
    assert (outcome["nodes"], outcome["not_awaited"]) == (1, ["c"])
