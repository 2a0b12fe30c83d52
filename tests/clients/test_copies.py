"""The store takes three copies, keeps them up, and every node knows its health."""

import subprocess
from pathlib import Path

import pytest

import nodes as harness
from jetstream_support import Connect
from nodes import Node, Nodes, wait_until
from store_support import status, wait_for_finding, wait_for_voters

HASTY = "--set=store.heal_after=1s"
HANGING_SYNC = """
#include <sys/syscall.h>
#include <unistd.h>
int fsync(int file) {
    while (access(SWITCH, F_OK) == 0) usleep(10000);
    return syscall(SYS_fsync, file);
}
int fdatasync(int file) { return fsync(file); }
"""


def join(nodes: Nodes, seed: Node, *arguments: str) -> Node:
    node: Node = nodes.node("--bootstrap", seed.ready["mesh"][0], *arguments, listen=())
    wait_until(lambda: node.ready["node"] in seed.admin("/api/v1/peers") and node.metric("sinew_peers"), "the node is a member")
    return node


async def test_a_default_stream_survives_its_node_and_can_be_declared_with_three(nodes: Nodes, jetstream: Connect) -> None:
    first, second, third = nodes.mesh(3)
    await (await jetstream(first)).add_stream(name="orders", subjects=["orders.>"], num_replicas=1)
    wait_for_voters(first, second, third)

    first.stop()
    wait_for_finding(second, "warning", "1 replica is down")
    js = await jetstream(second)
    await js.update_stream(name="orders", subjects=["orders.>"], num_replicas=3)
    assert (await js.publish("orders.new")).seq == 1


def test_one_copy_that_was_asked_for_is_kept_and_every_node_knows_its_health(nodes: Nodes) -> None:
    holder, other, _ = nodes.mesh(3, HASTY, listen=())
    holder.sinew("stream", "create", "orders", "--replicas=1", "--keep-count=2", "--full=refuse")
    wait_for_finding(other, "ok", "a single copy")

    other.sinew("pub", "orders.new", "x", "--level=durable", "--count=2")
    wait_for_finding(holder, "warning", "the stream orders is full")
    wait_for_finding(other, "warning", "1 stream is full")
    assert b"orders is full" in other.sinew("stream", "ls").stderr
    assert holder.metric('sinew_stream_messages{stream="orders"}') == 2
    assert len(status(holder)["replicas"]) == 1

    holder.stop()
    wait_for_finding(other, "critical", "no node with a replica is up")
    assert other.metric('sinew_store_health{count="unavailable"}') == 1


def test_nodes_that_have_just_come_get_no_replica_unless_it_is_asked_for(nodes: Nodes) -> None:
    first = nodes.node(listen=())
    first.sinew("stream", "create", "early")
    visitors = [join(nodes, first) for _ in range(2)]
    first.sinew("stream", "create", "late")
    assert len(status(first)["replicas"]) == 1

    first.sinew("store", "want", 5)
    wait_for_voters(first, *visitors)
    wait_for_finding(first, "warning", "3 of 5 wanted copies")
    first.sinew("store", "want", 3)
    wait_for_finding(first, "ok", "3 copies")


def test_the_store_grows_and_heals_onto_the_nodes_that_offer_it(nodes: Nodes) -> None:
    first = nodes.node(HASTY, listen=())
    embedded = join(nodes, first, "--name=a", "--set=store.replica=on-request")
    embedded.sinew("kv", "put", "config/mode", "on", "--timeout=20s")
    join(nodes, first, "--name=b", "--set=store.replica=never")
    assert b"never" in first.sinew("store", "add", "b", check=False).stderr

    second, third = (join(nodes, first, HASTY) for _ in range(2))
    wait_for_voters(first, second, third)

    spare = join(nodes, second, HASTY)
    first.kill()
    wait_for_voters(second, third, spare)
    assert embedded.sinew("kv", "get", "config/mode", "--timeout=20s").stdout.strip() == b"on"


def test_a_replica_whose_disk_hangs_counts_as_failed(nodes: Nodes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    switch = tmp_path / "hang"
    library = tmp_path / "hang.so"
    subprocess.run(["cc", "-shared", "-fPIC", f'-DSWITCH="{switch}"', "-xc", "-", "-o", library], input=HANGING_SYNC, text=True, check=True)

    first, second = nodes.mesh(2, listen=())
    preloading = harness.environment(nodes.home) | {"LD_PRELOAD": str(library)}
    with monkeypatch.context() as patch:
        patch.setattr(harness, "environment", lambda _: preloading)
        slow = join(nodes, first, "--name=slow")
    first.sinew("kv", "create", "config", "--timeout=20s")
    wait_for_voters(first, second, slow)

    switch.touch()
    first.sinew("kv", "put", "config/mode", "on")
    for node in (slow, first):
        wait_for_finding(node, "warning", "1 replica is down or behind, the disk of slow hangs")
    assert status(first)["may_fail"] == 0
    assert slow.sinew("kv", "get", "config/mode").stdout.strip() == b"on"

    switch.unlink()
    wait_for_finding(first, "ok", "3 copies")
