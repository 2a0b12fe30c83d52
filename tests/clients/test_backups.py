"""A backup has all that was acknowledged before it, or says that it may not."""

import contextlib
import json
import os
import select
import shutil
import socket
import subprocess

import pytest

from nodes import HERE, PATIENCE, SINEW, environment, sinew, wait_until
from realm_support import Login, start
from store_support import wait_for_voters

DENIED = 6


def exported(node, stream):
    return node.sinew("stream", "export", stream).stdout.splitlines()


def restore(nodes, backup):
    shutil.copytree(backup, nodes.home / f"node{len(nodes.started)}")
    node = nodes.node(listen=())
    assert json.loads(node.sinew("store", "recover", "--force", "--json").stdout)["lost"] == []
    return node


def fill(node):
    """Stores more than one log file holds, and returns the object."""
    content = os.urandom(70 << 20)
    (node.home / "large").write_bytes(content)
    node.sinew("object", "put", "files/large", "--file", node.home / "large", "--timeout=25s")
    return content


def test_a_backup_under_load_through_any_node_restores_all_that_was_acknowledged(nodes):
    mesh = nodes.mesh(2, listen=())
    mesh[0].sinew("stream", "create", "orders")
    content = fill(mesh[0])

    backups = []
    with mesh[0].running("pub", "orders.new", "x", "--level=durable", "--count=1000000", "--rate=200"):
        for number, node in enumerate(mesh):
            before = wait_until(lambda: exported(mesh[0], "orders"), "the load has begun")
            node.sinew("kv", "put", "config/last", number)
            backup = nodes.home / f"backup{number}"
            assert not json.loads(node.sinew("store", "backup", backup, "--json").stdout)["stale"]
            assert os.listdir(backup / "store") == ["0"]
            backups.append((backup, before))

    for number, (backup, before) in enumerate(backups):
        restored = restore(nodes, backup)
        assert exported(restored, "orders")[: len(before)] == before
        assert int(restored.sinew("kv", "get", "config/last").stdout) == number
        is_same = restored.sinew("object", "get", "files/large").stdout == content
        assert is_same


def relay(ends):
    """Passes on a little of what two sockets have for each other."""
    for source in select.select(ends, [], [], 0)[0]:
        ends[source is ends[0]].sendall(source.recv(1 << 16))


def test_an_interrupted_backup_leaves_nothing(nodes):
    node = nodes.node(listen=())
    fill(node)
    backup = nodes.home / "backup"

    def terminate(command):
        command.terminate()
        wait_until(lambda: not os.listdir(backup / "store"), "the signal has ended it")

    for interrupt in (terminate, lambda _: node.kill()):
        wait_until(lambda: node.metric("sinew_store_backups") == 0, "no backup holds the files")
        with contextlib.ExitStack() as stack:
            # The test carries the bytes, so the backup cannot finish behind its back.
            listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            listener.settimeout(PATIENCE)
            line = [SINEW, "store", "backup", backup, f"--server=tls://127.0.0.1:{listener.getsockname()[1]}"]
            command = stack.enter_context(subprocess.Popen(line, env=environment(nodes.home), stderr=subprocess.PIPE))
            stack.callback(command.kill)
            with listener.accept()[0] as near, socket.create_connection(("127.0.0.1", node.port("tls")), PATIENCE) as far:
                listener.close()
                wait_until(lambda: relay([near, far]) or list(backup.glob("store/*")), "it has begun")
                interrupt(command)
            assert command.wait(PATIENCE) > 0
            complaint = command.stderr.read()
            assert b"no backup was made" in complaint and (b"interrupted" in complaint) == (interrupt is terminate), complaint
        assert os.listdir(backup / "store") == []


def test_a_log_of_the_first_format_is_backed_up_over_the_network(nodes):
    shutil.copytree(HERE.parent / "store-format-1.1", nodes.home / "old/store/0")
    node = restore(nodes, nodes.home / "old")
    node.sinew("kv", "put", "later/key", "1")
    node.sinew("store", "backup", nodes.home / "backup")

    # A recovery skips the last sequence number ahead.
    def listed(node):
        streams = map(json.loads, node.sinew("stream", "ls", "--json").stdout.splitlines())
        return [{**stream, "last_seq": None} for stream in streams]

    assert listed(restore(nodes, nodes.home / "backup")) == listed(node)


@pytest.mark.parametrize("has_socket", [True, False])
def test_a_local_backup_asks_its_own_node_and_needs_none(nodes, has_socket):
    node = nodes.node(listen=(f"unix://{nodes.home}/node0/sinew.sock",) if has_socket else ())
    node.sinew("kv", "put", "config/mode", "1")
    assert not sinew(nodes.home, "store", "backup", nodes.home / "a", "--data-dir", node.directory, "--quiet").stderr

    node.kill()
    done = sinew(nodes.home, "store", "backup", nodes.home / "b", "--data-dir", node.directory, "--quiet", "--json", check=False)
    assert done.returncode == 3 and json.loads(done.stdout)["stale"] and b"no leader has confirmed it" in done.stderr


def test_a_replica_that_is_behind_or_alone_gives_no_current_backup(nodes):
    first, second, behind = nodes.mesh(3, listen=())
    first.sinew("stream", "create", "orders", "--replicas=3")
    wait_for_voters(first, second, behind)
    behind.stop()
    first.sinew("pub", "orders.new", "x", "--level=durable", "--timeout=20s")
    assert b"behind its leader" in first.sinew("store", "backup", nodes.home / "a", "--data-dir", behind.directory, check=False).stderr

    second.pause()
    assert first.sinew("store", "backup", nodes.home / "b", check=False).returncode > 0
    assert not (nodes.home / "b").exists()


async def test_a_login_must_manage_the_store_and_read_everything(nodes, jetstream):
    node = start(nodes, 4437)
    admin = Login(node, "admin", "--everything")
    admin.ok("PUT /streams/orders")
    reads = "--read > --read $kv.> --read $queue.> --read $dead.> --read $O.>"

    for number, flags in enumerate([reads, "--manage $store --read >", "--everything --deny subscribe=pay.>", "--everything --deny publish=$JS.>"]):
        assert Login(node, f"less{number}", flags).cli(f"store backup {nodes.home}/denied").returncode == DENIED, flags

    login = Login(node, "backup", f"--manage $store {reads}")
    sinew(nodes.home, "store", "backup", nodes.home / "allowed", login.identity)
    await (await jetstream(node, token=admin.token)).add_stream(name="advisories", subjects=["$JS.EVENT.>"])
    assert login.cli(f"store backup {nodes.home}/denied").returncode == DENIED
    assert not (nodes.home / "denied").exists()


def retained(node, mqtt):
    client = mqtt(node)
    client.subscribe("config/#")
    return {message.topic.removeprefix("config/"): message.payload for message in client.received()}


@pytest.mark.parametrize("source", ["network", "running", "stopped"])
def test_retained_values_come_back_unless_they_were_changed_since(nodes, mqtt, source):
    node = nodes.node(listen=("mqtt", f"unix://{nodes.home}/node0/sinew.sock"))
    node.sinew("stream", "create", "orders")
    values = {"kept": b"1", "changed": b"1", "deleted": b"1", "large": os.urandom(700_000)}
    for key, value in values.items():
        mqtt(node).publish(f"config/{key}", value, retain=True)

    backup = nodes.home / "backup"
    if source == "stopped":
        node.stop()
    place = ("--server", node.url("tls")) if source == "network" else ("--data-dir", node.directory)
    done = sinew(nodes.home, "store", "backup", backup, *place, check=False)
    said = done.stderr
    assert done.returncode == (3 if source == "stopped" else 0), said
    assert b"left out: MQTT sessions" in said and b"retained" not in said
    if source == "stopped":
        node.start()

    mqtt(node).publish("config/changed", "2", retain=True)
    mqtt(node).publish("config/deleted", "", retain=True)
    node.stop()
    shutil.rmtree(node.directory / "store")
    shutil.copytree(backup / "store", node.directory / "store")
    node.start()
    node.sinew("store", "recover", "--force")
    assert retained(node, mqtt) == {"kept": b"1", "changed": b"2", "large": values["large"]}

    # The values have left the backup's file, so they must survive a crash without it.
    new = restore(nodes, backup)
    new.kill()
    assert not (new.directory / "store/0/retained").exists()
    new.start("--listen=mqtt://127.0.0.1:0")
    assert retained(new, mqtt) == values


def test_the_stored_values_of_a_backup_are_read(nodes, mqtt):
    files = nodes.home / "node0/store/0"
    files.mkdir(parents=True)
    shutil.copy(HERE / "data/retained-of-backup", files / "retained")
    assert retained(nodes.node(), mqtt) == {"mode": b"eco"}


def test_a_backup_has_only_the_retained_values_that_its_login_may_subscribe_to(nodes):
    node = start(nodes, 4437)
    admin = Login(node, "admin", "--everything")
    admin.ok("PUT /streams/orders")
    for topic in "config.mode", "pay.ann", "pay.bob":
        assert admin.cli(f"pub {topic} x --retain").returncode == 0

    login = Login(node, "backup", "--manage $backup --read > --read $kv.> --read $queue.> --read $dead.> --read $O.> --subscribe config.>")
    made = login.cli(f"store backup {nodes.home}/backup --json --quiet")
    assert made.returncode == 3 and b"leaves out 2 retained values" in made.stderr
    assert "MQTT sessions" in json.loads(made.stdout)["left_out"]

    content = (nodes.home / "backup/store/0/retained").read_bytes()
    assert b"config.mode" in content and b"pay." not in content


def test_a_backup_login_can_only_back_up(nodes):
    node = start(nodes, 4437)
    Login(node, "admin", "--everything").ok("PUT /streams/orders")
    reads = "--read > --read $kv.> --read $queue.> --read $dead.> --read $O.>"

    login = Login(node, "backup", f"--manage $backup --no-consume {reads}")
    sinew(nodes.home, "store", "backup", nodes.home / "allowed", login.identity)
    for command in ("store", "store upgrade", "stream rm orders", "stream create other", "pub orders.new 1"):
        assert login.cli(command).returncode == DENIED, command

    # These logins could not back up before `$backup` existed.
    for number, flags in enumerate([f"--manage > {reads}", f"--manage * {reads}", "--everything --deny manage=$store"]):
        assert Login(node, f"other{number}", flags).cli(f"store backup {nodes.home}/denied").returncode == DENIED, flags
