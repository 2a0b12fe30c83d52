"""The data directories and the backup of a secured realm open as 0.1.5 has left them.

The archive has `node0` with a log of format 8, the retired `node1`, a backup, and the key and password of two logins.
"""

import json
import shutil
import subprocess

import pytest

from mqtt_client import V5
from nodes import HERE

# The realm's invite names this address.
FIRST = "quic://127.0.0.1:4539"


@pytest.fixture(autouse=True)
def unpack(nodes):
    subprocess.run(["tar", "-xf", HERE / "data/realm-0.1.5.tar.xz", "-C", nodes.home], check=True)


def run(node, line, **options):
    return node.sinew(*line.split(), f"--identity={node.home}/site-key.id", **options)


def check_store(node):
    assert run(node, "kv get config/mode").stdout.strip() == b"auto"
    assert run(node, "sub cmd.> --from=first --no-follow --quiet").stdout.decode().split() == ["own", *"0123456789"]

    schedule = json.loads(run(node, "queue schedules --json").stdout)
    assert (schedule["name"], schedule["owner"], schedule["paused"]) == ("daily", "site-key", False)

    # The release has given them limits of 30 days and a million.
    dead_letters = json.loads(run(node, "stream info dead-letters --json").stdout)
    assert (dead_letters["keep_ms"], dead_letters["keep_count"]) == (None, None)


def test_a_node_has_its_store_its_retained_value_and_its_session(nodes, mqtt):
    node = nodes.node(listen=(FIRST, "mqtt"))
    check_store(node)
    assert run(node, "sub lamp --last --count=1 --stale --quiet").stdout.strip() == b"on"

    # Its queue holds only three messages. The replay must leave out "own", which the log marks as this session's.
    bridge = mqtt(node, V5, "bridge", clean=False, login=("site", (nodes.home / "password").read_text()))
    assert bridge.session_present
    assert bridge.payloads(10) == list("0123456789")


def test_a_retired_node_stays_retired(nodes):
    first = nodes.node(listen=(FIRST,))
    retired = nodes.node("--bootstrap", first.ready["mesh"][0], listen=())
    check_store(retired)
    assert "this node is retired" in retired.log.read_text()


def test_a_backup_is_restored(nodes):
    shutil.rmtree(nodes.home / "node0/store")
    shutil.move(nodes.home / "backup/store", nodes.home / "node0")

    node = nodes.node(listen=(FIRST,))
    run(node, "store recover --force")
    check_store(node)
