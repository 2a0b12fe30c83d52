"""Leaves and hubs whose disks are set back, replaced or emptied."""

import json
import shutil
import struct
from pathlib import Path

import pytest

from nodes import Node, Nodes, sinew, wait_until
from store_support import wait_for_finding

WRITES = {"stream": ("pub", "log.a", "--level=durable"), "queue": ("queue", "push", "log")}


@pytest.fixture
def hub(nodes: Nodes) -> Node:
    return nodes.node(listen=())


@pytest.fixture
def leaf(nodes: Nodes, hub: Node) -> Node:
    identity = nodes.home / "leaf.id"
    sinew(nodes.home, "key", "new", "--identity", identity)
    leaf = nodes.node("--uplink", identity, "--receive=set.>", f"--hub={hub.url('tls')}", listen=())
    leaf.command.pop()
    return leaf


def connect(leaf: Node, hub: Node) -> None:
    leaf.start("--hub", hub.url("tls"))


def take_image(node: Node, name: str = "image") -> Path:
    node.stop()
    return shutil.copytree(node.directory, node.home / name)


def flash(node: Node, image: Path) -> None:
    shutil.rmtree(node.directory)
    image.rename(node.directory)


def info(node: Node, field: str) -> int:
    return json.loads(node.sinew("stream", "info", "log", "--json").stdout.splitlines()[0])[field]


def stored(node: Node) -> list[bytes]:
    return node.sinew("sub", "log.>", "--from=first", "--no-follow").stdout.split()


def send(source: Node, target: Node, payload: str) -> None:
    source.sinew(*WRITES["stream"], payload)
    wait_until(lambda: payload.encode() in stored(target), f"{payload} is copied")


@pytest.mark.parametrize("kind", WRITES)
def test_an_image_that_grows_past_the_hub_offline_skips_nothing(hub: Node, leaf: Node, kind: str) -> None:
    hub.sinew(kind, "create", "log")
    leaf.sinew(kind, "create", "log", "--to-hub")
    leaf.sinew(*WRITES[kind], "shared")
    image = take_image(leaf)

    connect(leaf, hub)
    leaf.sinew(*WRITES[kind], "old")
    wait_until(lambda: info(hub, "messages") == 2, "the hub has the old messages")
    original = take_image(leaf, "original")
    hub.stop()

    flash(leaf, image)
    connect(leaf, hub)
    for _ in range(3):
        leaf.sinew(*WRITES[kind], "new")
    leaf.stop()
    hub.start()
    connect(leaf, hub)
    wait_until(lambda: info(hub, "messages") == 5, "the hub has the new messages")

    leaf.stop()
    flash(leaf, original)
    connect(leaf, hub)
    leaf.sinew(*WRITES[kind], "back")
    wait_until(lambda: info(hub, "messages") == 6, "the hub has the message of the first disk")


def test_a_removed_stream_is_refilled_only_on_command_and_once(hub: Node, leaf: Node) -> None:
    hub.sinew("stream", "create", "log")
    leaf.sinew("stream", "create", "log", "--to-hub")
    send(leaf, hub, "a")
    hub.sinew("stream", "rm", "log")
    hub.sinew("stream", "create", "log")
    send(leaf, hub, "b")

    for payload in "cd":
        leaf.sinew("stream", "set", "log", "--no-copy")
        leaf.sinew("stream", "set", "log", "--to-hub")
        send(leaf, hub, payload)
    assert stored(hub) == [b"b", b"a", b"c", b"d"]


def test_copies_follow_a_hub_that_is_set_back(hub: Node, leaf: Node) -> None:
    def write(value: str) -> None:
        hub.sinew(*WRITES["stream"], value)
        hub.sinew("kv", "put", "config/speed", value)
        hub.sinew("object", "put", "firmware/latest", input=value.encode())

    def has(value: bytes) -> bool:
        reads = [("kv", "get", "config/speed"), ("object", "get", "firmware/latest")]
        return value in stored(leaf) and all(leaf.sinew(*read, check=False).stdout.strip() == value for read in reads)

    hub.sinew("stream", "create", "log")
    write("shared")
    leaf.sinew("stream", "create", "log", "--from-hub")
    leaf.sinew("kv", "create", "config", "--from-hub")
    leaf.sinew("stream", "create", "OBJ_firmware", "--topics=$O.firmware.>", "--from-hub")
    leaf.stop()
    image = take_image(hub)

    hub.start()
    write("lost")
    connect(leaf, hub)
    wait_until(lambda: has(b"lost"), "the leaf has what the hub will lose")
    leaf.stop()
    hub.stop()

    flash(hub, image)
    hub.start()
    write("new")
    connect(leaf, hub)
    wait_until(lambda: has(b"new"), "the leaf follows the new history")
    assert stored(leaf) == [b"shared", b"lost", b"new"]


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def age_only_record(file: Path) -> None:
    """Dates the record in a file of retained values, of format 2, back to 1970."""
    data = file.read_bytes()
    record = struct.pack("<Q", 1) + data[40:]
    file.write_bytes(data[:28] + struct.pack("<I", crc32c(record)) + record)


def test_a_leaf_keeps_the_retained_value_that_the_hub_has_lost_and_not_one_deleted_long_ago(hub: Node, leaf: Node) -> None:
    def values() -> list[bytes]:
        return sorted(leaf.sinew("sub", "set.>", "--last", "--for=200ms").stdout.split())

    def problem() -> str:
        return leaf.api("uplinks")[0]["problem"] or ""

    for name in ("deleted", "lost"):
        hub.sinew("pub", f"set.{name}", name, "--retain")
    wait_until(lambda: values() == [b"deleted", b"lost"], "the values cross")
    leaf.stop()
    hub.stop()

    (hub.directory / "retained").unlink()
    hub.start()
    hub.sinew("pub", "set.deleted", "--clear")
    hub.stop()
    age_only_record(hub.directory / "retained")

    hub.start()
    connect(leaf, hub)
    wait_until(lambda: "(1, such as set.lost)" in problem(), "the loss is shown")
    wait_until(lambda: values() == [b"lost"], "only the deleted value is gone")
    for node in (hub, leaf):
        wait_for_finding(node, "warning", "has lost retained values")

    hub.sinew("pub", "set.lost", "again", "--retain")
    wait_until(lambda: values() == [b"again"] and not problem(), "the warning ends")
    assert [node.metric("sinew_uplinks_with_lost_retained") for node in (hub, leaf)] == [0, 0]
