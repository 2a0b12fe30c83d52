"""A realm keeps its one store when nodes are lost, emptied or cut off."""

import shutil

import pytest

from nodes import Nodes, wait_until


@pytest.mark.parametrize("lost", [".", "store"])
def test_an_emptied_node_starts_no_log_while_a_member_remembers_one(nodes: Nodes, lost: str) -> None:
    witness, holder = nodes.mesh(2, listen=())
    lock = ("kv", "put", "locks/job", "mine", "--if-revision=0")
    holder.sinew(*lock)
    wait_until((witness.directory / "replicas.json").exists, "the replica is remembered")

    holder.stop()
    shutil.rmtree(holder.directory / lost)
    holder.start()
    wait_until(lambda: b"--without" in holder.sinew(*lock, check=False).stderr, "the lock is refused")

    holder.sinew("stream", "create", "fresh", "--without=all", "--timeout=20s")
    holder.sinew(*lock)
