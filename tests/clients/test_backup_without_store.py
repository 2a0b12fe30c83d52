"""A realm that has retained values and no store can be backed up and restored."""

import json
import shutil

import pytest

from nodes import Nodes, wait_until
from test_disasters import address, host, new_realm, operate, wait_until_ready
from test_restores import as_owner


@pytest.mark.parametrize("is_remote", [False, True])
def test_the_values_come_back_on_a_new_node(nodes: Nodes, is_remote: bool) -> None:
    node = nodes.node(listen=())
    backup = nodes.home / "backup"
    source = [] if is_remote else ["--data-dir", node.directory]
    assert node.sinew("store", "backup", backup, *source, check=False).returncode != 0, "there is nothing to back up"

    node.sinew("pub", "config.limit", "7", "--retain")
    assert json.loads(node.sinew("store", "backup", backup, *source, "--json").stdout)["has_store"] is False
    node.stop()

    shutil.copytree(backup / "store", nodes.home / "node1" / "store")
    restored = nodes.node(listen=())
    assert json.loads(restored.sinew("sub", "config.limit", "--last", "--count=1", "--json").stdout)["payload"] == "7"

    wait_until(lambda: b"replica" not in restored.sinew("check", check=False).stdout, "no replica is reported")
    assert restored.sinew("check", check=False).returncode in (0, 1)
    source = [] if is_remote else ["--data-dir", restored.directory]
    assert json.loads(restored.sinew("store", "backup", nodes.home / "next", *source, "--json").stdout)["has_store"] is False

    restored.sinew("stream", "create", "log")
    restored.sinew("pub", "log.a", "x", "--level=durable")


def test_a_node_without_a_replica_gives_no_backup_of_a_realm_with_a_store(nodes: Nodes) -> None:
    holder = nodes.node(listen=())
    holder.sinew("stream", "create", "log")
    other = nodes.node("--bootstrap", holder.ready["mesh"][0], "--set=store.replica=never", listen=())
    other.sinew("pub", "log.a", "x", "--level=durable")
    other.sinew("pub", "config.limit", "7", "--retain")

    done = other.sinew("store", "backup", nodes.home / "backup", "--data-dir", other.directory, check=False)
    assert done.returncode == 2 and b"holds no replica" in done.stderr


def test_a_local_backup_names_its_access_list(nodes: Nodes) -> None:
    new_realm(nodes, 1)
    node = host(nodes, "first/join")
    wait_until_ready(node)
    as_owner(node, "pub", "config.limit", "7", "--retain")
    operate(nodes, "store", "backup", "monday", "--data-dir", node.directory)
    node.kill()

    signed = operate(nodes, "invite", "--dir=fresh", "--backup=monday", "--at", address(1))
    assert b"does not name its access list" not in signed.stderr

    restored = host(nodes, "fresh/join", backup="monday")
    wait_until_ready(restored)
    assert json.loads(as_owner(restored, "sub", "config.limit", "--last", "--count=1", "--json").stdout)["payload"] == "7"

    again = json.loads(operate(nodes, "store", "backup", "tuesday", "--data-dir", restored.directory, "--json").stdout)
    assert again["has_store"] is False and again["access_version"] == 2

    as_owner(restored, "stream", "create", "log")
    as_owner(restored, "pub", "log.a", "x", "--level=durable")
