"""A realm keeps its one store when nodes are lost, emptied or cut off."""

import json
import shutil
import socket

import pytest

from nodes import Nodes, sinew, wait_until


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


def test_the_next_node_takes_the_place_of_a_dead_one_that_was_removed(nodes: Nodes) -> None:
    first, _, dead = nodes.mesh(3, listen=())

    def voters(up: bool) -> list[str]:
        status = json.loads(first.sinew("store", "--json", check=False).stdout or "{}")
        return [row["node"] for row in status.get("replicas", []) if row["up"] == up and row["role"] in ("leader", "follower")]

    first.sinew("stream", "create", "orders", "--replicas=3", "--timeout=20s")
    wait_until(lambda: len(voters(up=True)) == 3, "three replicas vote")
    dead.kill()
    wait_until(lambda: voters(up=False) == [dead.ready["node"]], "the replica is down")

    first.sinew("store", "remove", dead.ready["node"])
    nodes.node("--bootstrap", first.ready["mesh"][0], listen=())
    wait_until(lambda: len(voters(up=True)) == 3, "three replicas vote again")


def test_a_node_that_is_cut_off_from_its_invite_says_so_and_starts_no_log(nodes: Nodes) -> None:
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        host = f"tls://127.0.0.1:{silent.getsockname()[1]}"
        sinew(nodes.home, "realm", "new", "default", "--at", host, "--dir", nodes.home / "realm")
        node = nodes.node(f"--set=join_file={nodes.home}/realm/join", listen=())
        node.sinew("grant", "app", "--everything", cwd=nodes.home)

        put = node.sinew("kv", "put", "config/a", "1", "--identity", nodes.home / "app.id", "--timeout=20s", check=False)
        assert f"no answer from {host}" in put.stderr.decode(), put

        wait_until(lambda: json.loads(node.admin("/readyz"))["alone"], "the node is alone")
        for command in ("check", "doctor"):
            done = sinew(nodes.home, command, "--admin", node.ready["admin"].removeprefix("http://"), check=False)
            assert done.returncode == 1 and host in done.stdout.decode(), done
