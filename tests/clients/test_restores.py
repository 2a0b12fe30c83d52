"""A restore on new hosts loses no acknowledged message, and admits no login that was revoked before the backup."""

import json
import shutil
import urllib.error
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from mqtt_client import V3
from nodes import Node, Nodes, sinew, wait_until
from realm_support import Login
from store_support import wait_for_finding
from test_acknowledged import payloads, post

PORT = 4438
STORED = Path(__file__).parents[2] / "crates/storage/replica/tests/stored"
WAITS = "waits for a backup to be restored"
OLDER = "older than the restored backup"


def test_no_node_creates_a_store_or_acknowledges_while_one_waits_for_a_restore(nodes, mqtt):
    old = nodes.node()
    old.sinew("stream", "create", "meters")
    old.sinew("kv", "put", "accounts/ann", "100")
    old.sinew("store", "backup", nodes.home / "backup")
    old.kill()

    waiting = nodes.node("--set=store.expected=restore")
    # Nobody has told this one.
    other = nodes.node("--bootstrap", waiting.ready["mesh"][0])
    for node in (waiting, other):
        wait_for_finding(node, "critical", WAITS)
        assert post(node, "weather?timeout=300ms") == 504

    # The commands run side by side, because each keeps trying for up to 15 s.
    commands = ("kv get accounts/ann", "kv put accounts/bob 1", "stream create meters --without=all")
    with ThreadPoolExecutor(6) as pool:
        runs = [pool.submit(node.sinew, *command.split(), "--timeout=3s", check=False) for node in (waiting, other) for command in commands]
    for run in runs:
        assert WAITS in run.result().stderr.decode(), run.result()
    device = mqtt(other, V3)
    device.paho.publish("meters/1", "early", qos=1)

    shutil.copytree(nodes.home / "backup/store", nodes.home / "node3/store")
    restored = nodes.node("--set=store.expected=restore", "--bootstrap", waiting.ready["mesh"][0])
    assert b"add --force" in restored.sinew("store", "recover", check=False).stderr
    assert device.answers.empty()
    restored.sinew("store", "recover", "--force")

    device.answer()
    assert payloads(waiting) == ["early"]
    assert waiting.sinew("kv", "get", "accounts/ann").stdout.strip() == b"100"
    waiting.sinew("stream", "create", "later")


def join(nodes: Nodes, *listen: str) -> Node:
    socket = f"unix://{nodes.home}/node{len(nodes.started)}/sinew.sock"
    return nodes.node(f"--set=join_file={nodes.home}/realm/join", listen=(*listen, socket, "http"))


def as_owner(node: Node, *arguments):
    return sinew(node.home, *arguments, "--realm=plant", "--server", node.url("unix"))


def readiness(node: Node) -> str:
    try:
        return node.admin("/readyz")
    except urllib.error.HTTPError as error:
        return error.read().decode()


@pytest.mark.parametrize("is_local", [False, True])
def test_no_node_admits_a_login_until_its_list_is_as_new_as_the_backup(nodes, is_local):
    sinew(nodes.home, "realm", "new", "plant", "--at", f"127.0.0.1:{PORT}", "--dir", nodes.home / "realm")
    old = join(nodes, f"quic://127.0.0.1:{PORT}")
    app, contractor = (Login(old, name, "--everything") for name in ("app", "contractor"))
    as_owner(old, "stream", "create", "orders", "--replicas=3")
    as_owner(old, "kv", "put", "accounts/ann", "100")
    (nodes.home / "realm/join").unlink()
    sinew(nodes.home, "invite", "--dir", nodes.home / "realm")
    sinew(nodes.home, "revoke", "contractor", "--yes")

    backup = nodes.home / "backup"
    if is_local:
        old.kill()
        made = sinew(nodes.home, "store", "backup", backup, "--data-dir", old.directory, "--json", check=False)
    else:
        made = as_owner(old, "store", "backup", backup, "--json")
        old.kill()
    assert json.loads(made.stdout)["access_version"] > 0

    shutil.copytree(backup / "store", nodes.home / "node1/store")
    restored = join(nodes, f"quic://127.0.0.1:{PORT}")
    others = [join(nodes), join(nodes)]
    as_owner(restored, "store", "recover", "--force")
    restored.stop()
    restored.start()

    assert as_owner(restored, "kv", "get", "accounts/ann").stdout.strip() == b"100"
    for node in (restored, *others):
        wait_until(lambda node=node: OLDER in readiness(node), "the node is not ready")
        contractor.node = node
        code, text = contractor.http("GET /kv/accounts/ann")
        assert code == 503 and "sinew realm" in text, text
    # A replica on another node would outlive the only one that knows of the backup.
    assert len(json.loads(as_owner(restored, "store", "--json").stdout)["replicas"]) == 1

    sinew(nodes.home, "realm")
    for node in (restored, *others):
        app.node = contractor.node = node
        wait_until(lambda: app.http("GET /kv/accounts/ann") == (200, "100"), "the application is admitted")
        assert contractor.http("GET /kv/accounts/ann")[0] in (401, 403)
    wait_until(lambda: len(json.loads(as_owner(restored, "store", "--json").stdout)["replicas"]) == 3, "the store grows")


def test_a_node_that_waits_for_the_backup_admits_no_login(nodes):
    sinew(nodes.home, "realm", "new", "plant", "--at", f"127.0.0.1:{PORT}", "--dir", nodes.home / "realm")
    old = join(nodes, f"quic://127.0.0.1:{PORT}")
    app, contractor = (Login(old, name, "--everything") for name in ("app", "contractor"))
    as_owner(old, "kv", "put", "accounts/ann", "100")
    (nodes.home / "realm/join").unlink()
    sinew(nodes.home, "invite", "--dir", nodes.home / "realm")
    sinew(nodes.home, "revoke", "contractor", "--yes")
    as_owner(old, "store", "backup", nodes.home / "backup")
    old.kill()

    early = nodes.node(f"--set=join_file={nodes.home}/realm/join", "--set=store.expected=restore")
    app.node = contractor.node = early
    code, text = contractor.http("GET /kv/accounts/ann")
    assert code == 503 and "admits no login" in text, text
    assert "admits no login" in readiness(early)

    shutil.copytree(nodes.home / "backup/store", nodes.home / "node2/store")
    restored = join(nodes, f"quic://127.0.0.1:{PORT}")
    sinew(nodes.home, "realm")
    as_owner(restored, "store", "recover", "--force")
    wait_until(lambda: app.http("GET /kv/accounts/ann") == (200, "100"), "the application is admitted")
    assert contractor.http("GET /kv/accounts/ann")[0] in (401, 403)


def test_a_backup_asks_nothing_of_another_realm_with_the_same_name(nodes):
    def new_realm():
        sinew(nodes.home, "realm", "new", "plant", "--at", f"127.0.0.1:{PORT}", "--dir", nodes.home / "realm")

    new_realm()
    old = join(nodes, f"quic://127.0.0.1:{PORT}")
    for name in ("a", "b", "c"):
        Login(old, name, "--everything")
    as_owner(old, "kv", "put", "accounts/ann", "100")
    as_owner(old, "store", "backup", nodes.home / "backup")
    old.kill()

    for lost in ("realm", ".config"):
        shutil.rmtree(nodes.home / lost)
    new_realm()
    shutil.copytree(nodes.home / "backup/store", nodes.home / "node1/store")
    restored = join(nodes, f"quic://127.0.0.1:{PORT}")
    as_owner(restored, "store", "recover", "--force")
    assert Login(restored, "app", "--everything").http("GET /kv/accounts/ann") == (200, "100")


@pytest.mark.parametrize("file", ["access.json", "access-with-id.json"])
def test_the_stored_record_of_a_list_is_read(nodes, file):
    sinew(nodes.home, "realm", "new", "plant", "--at", f"127.0.0.1:{PORT}", "--dir", nodes.home / "realm")
    node = join(nodes, f"quic://127.0.0.1:{PORT}")
    root = sinew(nodes.home, "realm", "pin").stdout.decode().split(":")[1]
    node.stop()

    # The file is of another realm, whose key nobody has kept.
    stored = (STORED / file).read_text()
    files = node.directory / "store/0"
    files.mkdir(parents=True)
    (files / "access.json").write_text(stored.replace(json.loads(stored)["realm"], root))

    node.start()
    wait_until(lambda: f"{OLDER}, which needs version 2" in readiness(node), "the node is not ready")


def test_the_stored_record_of_a_retirement_is_read(nodes):
    (nodes.home / "node0").mkdir()
    shutil.copy(STORED / "retired.json", nodes.home / "node0")

    node = nodes.node("--realm=plant", listen=())
    assert b"it is retired" in node.sinew("kv", "put", "config/a", "1", "--realm=plant", check=False).stderr
