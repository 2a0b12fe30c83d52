"""A realm that has retained values and no store can be backed up and restored."""

import json
import shutil

import pytest

from nodes import Nodes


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
