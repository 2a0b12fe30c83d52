"""A leaf whose disk is set back to an earlier image."""

import json
import shutil

import pytest

from nodes import Node, Nodes, sinew, wait_until


def messages(node: Node) -> int:
    return json.loads(node.sinew("stream", "info", "log", "--json").stdout)["messages"]


@pytest.mark.parametrize(("kind", "write"), [("stream", ("pub", "log.a", "--level=durable")), ("queue", ("queue", "push", "log"))])
def test_new_messages_reach_the_hub(nodes: Nodes, kind: str, write: tuple[str, ...]) -> None:
    hub = nodes.node(listen=())
    identity = nodes.home / "leaf.id"
    sinew(nodes.home, "key", "new", "--identity", identity)
    hub.sinew(kind, "create", "log")
    leaf = nodes.node("--uplink", identity, "--hub", hub.url("tls"), listen=())
    leaf.sinew(kind, "create", "log", "--to-hub")
    leaf.stop()
    image = shutil.copytree(leaf.directory, nodes.home / "image")

    leaf.start()
    for _ in range(3):
        leaf.sinew(*write, "old")
    wait_until(lambda: messages(hub) == 3, "the hub has the old messages")
    leaf.stop()

    shutil.rmtree(leaf.directory)
    image.rename(leaf.directory)
    leaf.start()
    leaf.sinew(*write, "new")
    wait_until(lambda: messages(hub) == 4, "the hub has the new message")
