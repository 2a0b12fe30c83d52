"""The realm key, its lists and a backup bring a realm back, and the restore ends no MQTT session."""

import json
import shutil

from mqtt_client import V3
from nodes import sinew, wait_until
from realm_support import Login
from test_restores import OLDER, as_owner, readiness

CANNOT_CONNECT = 5
NOT_ALL_NODES = 3


def address(number):
    return f"127.0.0.1:{4450 + number}"


def operate(nodes, *arguments, codes=(0,)):
    done = sinew(nodes.home, *arguments, check=codes == (0,), cwd=nodes.home)
    assert done.returncode in codes, done.stderr.decode()
    return done


def host(nodes, invite, *flags, backup=None, at=None):
    """Joins and starts the next node, by default at the address of its number."""
    number = len(nodes.started)
    directory = nodes.home / f"node{number}"
    operate(nodes, "realm", "join", invite, "--data-dir", directory)
    if backup:
        shutil.copytree(nodes.home / backup / "store", directory / "store")

    listen = (f"quic://{address(number if at is None else at)}", f"unix://{directory}/sinew.sock", "http", "mqtt")
    return nodes.node(f"--name=host{number}", *flags, listen=listen)


def new_realm(nodes, size):
    operate(nodes, "realm", "new", "plant", "--dir=first", "--at", ",".join(map(address, range(size))))


def wait_for_voters(*voters):
    def rows():
        done = sinew(voters[0].home, "store", "--json", "--realm=plant", "--server", voters[0].url("unix"), check=False)
        return {(row["node"], row["up"] and row["role"] in ("leader", "follower")) for row in json.loads(done.stdout or "{}").get("replicas", [])}

    wait_until(lambda: rows() == {(node.ready["node"], True) for node in voters}, "the replicas vote")


def wait_until_ready(node):
    wait_until(lambda: json.loads(readiness(node))["ok"], "the node is ready")


def test_the_runbooks_in_a_row_replace_a_dead_node_back_up_lose_all_hosts_and_restore(nodes):
    new_realm(nodes, 3)
    first, second, dead = old = [host(nodes, "first/join") for _ in range(3)]
    wait_until(lambda: all(node.metric("sinew_peers") == 2 for node in old), "the mesh is complete")
    app, contractor = (Login(first, name, "--everything") for name in ("app", "contractor"))
    as_owner(first, "kv", "create", "accounts", "--replicas=3")
    as_owner(first, "kv", "put", "accounts/ann", "100")
    as_owner(first, "pub", "config.mode", "eco", "--retain")
    wait_for_voters(*old)

    # troubleshooting.md, "Replace a dead node"
    dead.kill()
    invite = json.loads(operate(nodes, "invite", "--json", codes=(0, NOT_ALL_NODES)).stdout)["invite"]
    successor = host(nodes, invite)
    wait_for_voters(first, second, successor)
    operate(nodes, "realm", "confirm", codes=(0, NOT_ALL_NODES))
    operate(nodes, "revoke", dead.ready["node"], "--yes")

    # recovery.md, "Make a backup"
    reads = [f"--read={pattern}" for pattern in (">", "$kv.>", "$queue.>", "$dead.>", "$O.>")]
    operate(nodes, "role", "backup", "--manage=$backup", "--no-consume", "--subscribe=>", *reads)
    operate(nodes, "grant", "nightly", "--role=backup")
    operate(nodes, "store", "backup", "monday", "--server", address(0), "--identity=nightly.id")
    operate(nodes, "revoke", "contractor", "--yes")

    for node in nodes.started:
        node.kill()
        shutil.rmtree(node.directory)
    assert b"--backup PATH" in operate(nodes, "invite", "--dir=fresh", "--timeout=1s", codes=(CANNOT_CONNECT,)).stderr

    # recovery.md, "Restore a backup"
    signed = operate(nodes, "invite", "--dir=fresh", "--backup=monday", "--at", ",".join(map(address, (4, 5, 6))))
    assert b"revocations from other machines may be missing" in signed.stderr
    assert f"plant.key still names {address(0)}".encode() in signed.stderr
    restored = host(nodes, "fresh/join", "--set=store.expected=restore", backup="monday")
    operate(nodes, "realm", "--server", address(4), codes=(0, NOT_ALL_NODES))
    as_owner(restored, "store", "recover", "--force")
    wait_until_ready(restored)
    new = [restored, *(host(nodes, "fresh/join", "--set=store.expected=restore") for _ in range(2))]

    wait_for_voters(*new)
    for node in new:
        app.node = contractor.node = node
        wait_until_ready(node)
        wait_until(lambda: app.http("GET /kv/accounts/ann") == (200, "100"), "the key is back")
        wait_until(lambda: app.http("GET /last/config.mode") == (200, "eco"), "the retained value is back")
        assert contractor.http("GET /kv/accounts/ann")[0] in (401, 403)

    # The next disaster finds a realm whose last list was signed without a node.
    operate(nodes, "store", "backup", "tuesday", "--server", address(4), "--identity=nightly.id")
    operate(nodes, "invite", "--dir=again", "--backup=tuesday/store")


def test_no_invite_is_signed_from_lists_that_are_older_than_the_backup(nodes):
    new_realm(nodes, 1)
    node = host(nodes, "first/join")
    operate(nodes, "grant", "contractor", "--everything")
    as_owner(node, "kv", "put", "accounts/ann", "100")
    as_owner(node, "store", "backup", nodes.home / "monday")
    realms = nodes.home / ".config/sinew/realms"
    shutil.copytree(realms, nodes.home / "safe")
    operate(nodes, "revoke", "contractor", "--yes")
    operate(nodes, "grant", "successor", "--everything")
    as_owner(node, "store", "backup", nodes.home / "tuesday")
    node.kill()

    def invite(backup, code):
        return operate(nodes, "invite", "--realm-key=safe/plant.key", f"--dir=for-{backup}", "--backup", backup, codes=(code,)).stderr

    # The lists that are signed for the older backup reach the version of the newer one, and then pass it.
    for _ in range(4):
        assert b"may lack revocations" in invite("tuesday", 1)
        invite("monday", 0)
    assert b"holds no backup" in invite("first", 2)
    assert not (nodes.home / "for-tuesday/join").exists()

    shutil.copytree(realms, nodes.home / "safe", dirs_exist_ok=True)
    invite("tuesday", 0)
    host(nodes, "for-tuesday/join", at=0)
    lines = operate(nodes, "acl").stdout.decode().splitlines()
    assert [line.split()[0] for line in lines if line.startswith("clients.")] == ["clients.successor"]


def test_sessions_outlast_the_wait_for_a_backup_unless_their_login_is_revoked(nodes, mqtt):
    new_realm(nodes, 1)
    node = host(nodes, "first/join")
    valve, contractor = (Login(node, name, "--everything") for name in ("valve", "contractor"))
    as_owner(node, "stream", "create", "orders")
    for login in valve, contractor:
        device = mqtt(node, V3, "device", clean=False, login=login.pair)
        device.subscribe("cmd/#")
        device.disconnect()
    mqtt(node, login=valve.pair).publish("cmd/1", "before")
    as_owner(node, "store", "backup", nodes.home / "monday")

    # The second start reads what the node has saved during the refusal.
    for _ in range(2):
        node.stop()
        shutil.rmtree(node.directory / "store", ignore_errors=True)
        node.start("--set=store.expected=restore")
        assert mqtt(node, V3, "device", clean=False, login=valve.pair).reason.is_failure
        wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") == 2, "the sessions wait")
    operate(nodes, "revoke", "contractor", "--yes")

    restored = host(nodes, "first/join", "--set=store.expected=restore", backup="monday")
    as_owner(restored, "store", "recover", "--force")
    wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") == 1, "the session of the revoked login has ended")
    wait_until_ready(node)
    device = mqtt(node, V3, "device", clean=False, login=valve.pair)
    mqtt(node, login=valve.pair).publish("cmd", "after")
    assert device.session_present and device.payloads(2) == ["before", "after"]


def test_an_outdated_list_costs_no_session_stored_message_or_retained_value(nodes, mqtt):
    new_realm(nodes, 1)
    old = host(nodes, "first/join")
    valve = Login(old, "valve", "--subscribe >")
    operate(nodes, "invite", "--dir=kept")
    valve.change("--everything")
    as_owner(old, "stream", "create", "cmd")
    mqtt(old, login=valve.pair).publish("config/mode", "eco", retain=True)
    as_owner(old, "store", "backup", nodes.home / "monday")
    old.kill()

    early = host(nodes, "kept/join", "--set=trust_join_file=true", at=0)
    device = mqtt(early, V3, "device", clean=False, login=valve.pair)
    device.subscribe("cmd/#")
    restored = host(nodes, "kept/join", backup="monday")
    device.closed()
    assert OLDER in readiness(early)
    as_owner(restored, "store", "recover", "--force")
    as_owner(restored, "pub", "cmd.1", "meanwhile", "--level=durable")

    operate(nodes, "realm")
    wait_until_ready(early)
    device = mqtt(early, V3, "device", clean=False, login=valve.pair)
    assert device.session_present and device.payloads(1) == ["meanwhile"]
    valve.node = early
    wait_until(lambda: valve.http("GET /last/config.mode") == (200, "eco"), "the retained value is back")


def test_an_empty_seed_with_a_later_invite_is_unready_until_it_meets_another_host(nodes):
    expected = "--set=store.expected=true"
    new_realm(nodes, 2)
    first = host(nodes, "first/join", expected)
    wait_until_ready(first)
    operate(nodes, "invite", "--dir=later")
    operate(nodes, "invite", "--dir=single", "--at", address(2))
    operate(nodes, "invite", "--dir=usual", "--at", f"{address(0)},{address(3)}")
    first.stop()

    new = host(nodes, "later/join", expected)
    for node in host(nodes, "single/join", expected), host(nodes, "usual/join"):
        wait_until_ready(node)
    wait_until(lambda: "this new node is not ready" in new.log.read_text(), "the node has searched for long")
    assert "has not reached its realm" in readiness(new)

    first.start()
    wait_until_ready(new)
