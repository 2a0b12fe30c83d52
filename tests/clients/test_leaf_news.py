"""What counts as news at a site, and what a hub and its leaves say about each other."""

import asyncio

import pytest

from jetstream_support import Connect
from mqtt_client import V3, Client
from nodes import PATIENCE, Node, Nodes, sinew, wait_until


def leaf_of(nodes: Nodes, hub: Node, *arguments: str) -> Node:
    identity = nodes.home / "anna.id"
    if not identity.exists():
        sinew(nodes.home, "key", "new", "--identity", identity)
    leaf = nodes.node("--uplink", identity, "--hub", hub.url("tls"), *arguments)
    wait_until(lambda: leaf.api("uplinks")[0]["state"] == "up", "the uplink is up")
    return leaf


def subscriber(node: Node, topics: str) -> Client:
    client = Client(node)
    assert client.subscribe(topics) == 1
    return client


def stored(node: Node, stream: str) -> int:
    return len(node.sinew("stream", "export", stream).stdout.splitlines())


def test_a_spare_at_another_node_of_the_hub_stores_old_commands_and_publishes_only_new_ones(nodes: Nodes) -> None:
    hub, other = nodes.mesh(2, listen=())
    hub.sinew("stream", "create", "cmd")
    leaf = leaf_of(nodes, hub)
    machine = subscriber(leaf, "cmd/#")
    leaf.sinew("stream", "create", "cmd", "--from-hub")
    # The request for the second message tells the hub that the first is stored.
    for topic in ("cmd.dose", "cmd.other"):
        hub.sinew("pub", topic, "old", "--level=durable")
        assert machine.payloads(1) == ["old"]
    leaf.stop()

    hub.sinew("pub", "cmd.dose", "new", "--level=durable")
    spare = leaf_of(nodes, other)
    machine = subscriber(spare, "cmd/dose")
    spare.sinew("stream", "create", "cmd", "--from-hub")
    assert machine.payloads(1) == ["new"]
    assert stored(spare, "cmd") == 3


def test_a_session_at_a_spare_is_filled_without_history(nodes: Nodes) -> None:
    hub = nodes.node(listen=())
    hub.sinew("stream", "create", "cmd")
    leaf = leaf_of(nodes, hub)
    machine = subscriber(leaf, "cmd/#")
    leaf.sinew("stream", "create", "cmd", "--from-hub")
    for topic in ("cmd.dose", "cmd.other"):
        hub.sinew("pub", topic, "old", "--level=durable")
        assert machine.payloads(1) == ["old"]
    leaf.stop()

    spare = leaf_of(nodes, hub, "--set=mqtt.offline_messages=1")
    spare.sinew("stream", "create", "local")
    sleeper = Client(spare, V3, "sleeper", clean=False)
    assert sleeper.subscribe("cmd/dose") == 1
    sleeper.disconnect()
    wait_until(lambda: spare.metric("sinew_mqtt_offline_sessions") == 1, "the session is offline")

    spare.sinew("stream", "create", "cmd", "--from-hub")
    hub.sinew("pub", "cmd.dose", "--lines", "--level=durable", input=b"a\nb\nc\n")
    wait_until(lambda: stored(spare, "cmd") == 5, "all is copied")
    assert Client(spare, V3, "sleeper", clean=False).payloads(3) == ["a", "b", "c"]


@pytest.mark.parametrize("is_declared_first", [False, True])
def test_commands_that_the_hub_imports_from_a_backup_are_not_published_again(nodes: Nodes, is_declared_first: bool) -> None:
    hub = nodes.node(listen=())
    hub.sinew("stream", "create", "cmd")
    leaf = leaf_of(nodes, hub)
    machine = subscriber(leaf, "cmd/#")
    leaf.sinew("stream", "create", "cmd", "--from-hub")
    hub.sinew("pub", "cmd.dose", "old", "--count=20", "--level=durable")
    assert machine.payloads(20) == ["old"] * 20

    hub.sinew("store", "backup", nodes.home / "backup")
    hub.sinew("stream", "rm", "cmd")
    if is_declared_first:
        wait_until(lambda: b"stalled" in leaf.sinew("stream", "info", "cmd").stdout, "the leaf misses the stream")
        hub.sinew("stream", "create", "cmd")
        wait_until(lambda: b"stalled" not in leaf.sinew("stream", "info", "cmd").stdout, "the leaf follows the empty one")

    hub.sinew("stream", "import", nodes.home / "backup")
    hub.sinew("pub", "cmd.dose", "new", "--level=durable")
    assert machine.payloads(1) == ["new"]


def test_former_topics_are_stored_in_the_named_stream_and_not_published(nodes: Nodes) -> None:
    hub = nodes.node(listen=())
    hub.sinew("stream", "create", "cmd", "--topics=old.>")
    hub.sinew("pub", "old.a", "former", "--level=durable")
    hub.sinew("stream", "set", "cmd", "--topics=cmd.>")
    hub.sinew("pub", "cmd.a", "present", "--level=durable")

    leaf = leaf_of(nodes, hub)
    machine = subscriber(leaf, "#")
    leaf.sinew("stream", "create", "old")
    leaf.sinew("stream", "create", "cmd", "--from-hub")
    assert machine.payloads(1) == ["present"]

    hub.sinew("stream", "set", "cmd", "--topics=cmd.>,more.>")
    hub.sinew("pub", "more.a", "unlisted", "--level=durable")
    hub.sinew("pub", "cmd.a", "listed", "--level=durable")
    assert machine.payloads(1) == ["listed"]
    assert (stored(leaf, "cmd"), stored(leaf, "old")) == (3, 0)


async def test_the_marker_of_an_expiry_crosses_as_one(nodes: Nodes, connect: Connect) -> None:
    hub = nodes.node()
    client = await connect(hub)
    config = b'{"name": "cmd", "subjects": ["cmd.>"], "max_age": 1000000000, "subject_delete_marker_ttl": 1000000000}'
    assert b"error" not in (await client.request("$JS.API.STREAM.CREATE.cmd", config, PATIENCE)).data

    leaf = leaf_of(nodes, hub)
    leaf.sinew("stream", "create", "cmd", "--from-hub")
    copied = await (await connect(leaf)).jetstream(timeout=PATIENCE).subscribe("cmd.>", ordered_consumer=True)

    # A marker lives for a second, so a busy machine may miss some.
    async with asyncio.timeout(PATIENCE):
        number = 0
        while True:
            number += 1
            await client.publish(f"cmd.{number}", b"open")
            await asyncio.sleep(0.1)
            messages = [await copied.next_msg(PATIENCE) for _ in range(copied.pending_msgs)]
            if markers := [message for message in messages if not message.data]:
                break
    assert markers[0].headers["Nats-Marker-Reason"] == "MaxAge"


def test_a_copy_is_behind_while_an_object_arrives(nodes: Nodes) -> None:
    hub = nodes.node(listen=())
    hub.sinew("object", "put", "firmware/app", input=b"old")
    leaf = leaf_of(nodes, hub, "--set=uplink.copies=object firmware --from-hub")

    def fetched() -> tuple[bytes, bool]:
        done = leaf.sinew("object", "get", "firmware/app", check=False)
        return done.stdout, b"stale" in done.stderr

    wait_until(lambda: fetched() == (b"old", False), "the copy is current")
    hub.sinew("pub", "$O.firmware.C.upload", "first chunk", "--level=durable")
    wait_until(lambda: fetched() == (b"old", True), "the reader is warned")
    hub.sinew("object", "put", "firmware/app", input=b"new")
    wait_until(lambda: fetched() == (b"new", False), "the warning ends")


def test_every_node_of_a_hub_says_whether_a_leaf_is_up(nodes: Nodes) -> None:
    first, *others = nodes.mesh(3)
    watchers = [subscriber(node, "$node/leaves/+") for node in others]

    def all_say(state: str) -> None:
        for node, watcher in zip(others, watchers, strict=True):
            wait_until(lambda watcher=watcher: watcher.payloads(1) == [state], f"the leaf is {state}")
            assert node.sinew("sub", f"$node.leaves.{name}", "--last", "--count=1", "--stale").stdout.strip() == state.encode()
            assert f'sinew_leaf_up{{name="{name}"}} {int(state == "up")}' in node.admin("/metrics")
            assert node.metric("sinew_leaves_down") == int(state == "down")

    leaf = leaf_of(nodes, first)
    name = leaf.api("uplinks")[0]["key"]
    all_say("up")
    assert watchers[0].publish(f"$node/leaves/{name}", "down", retain=True) >= 0x80

    first.kill()
    all_say("down")
    leaf.kill()
    leaf_of(nodes, others[0])
    all_say("up")


def test_a_silent_leaf_was_last_seen_when_it_last_spoke(nodes: Nodes) -> None:
    hub = nodes.node(listen=())
    leaf = leaf_of(nodes, hub)
    wait_until(lambda: [row["state"] for row in hub.api("uplinks")] == ["up"], "the hub lists the leaf")
    leaf.pause()
    wait_until(lambda: hub.api("uplinks")[0]["last_seen_seconds"] >= 2, "the silence shows")

    leaf.kill()
    [row] = wait_until(lambda: [row for row in hub.api("uplinks") if row["state"] != "up"], "the hub notices")
    assert row["last_seen_seconds"] > row["state_seconds"]


def test_a_retained_message_reaches_a_new_subscription_once(nodes: Nodes) -> None:
    hub = nodes.node()
    leaf = leaf_of(nodes, hub, "--receive=set.>")
    operator = Client(hub)
    machine = subscriber(leaf, "set/speed")
    leaf.settle()

    operator.publish("set/speed", "12", retain=True)
    # Nobody wants this one, so it crosses with the periodic changes, and not before the first.
    operator.publish("set/torque", "3", retain=True)
    wait_until(lambda: leaf.metric("sinew_retained_persistent_values") == 2, "both values have crossed")
    assert [message.payload for message in machine.received()] == [b"12"]


def test_a_retained_value_that_is_too_large_to_cross_is_a_problem_at_both_ends(nodes: Nodes) -> None:
    hub = nodes.node()
    leaf = leaf_of(nodes, hub, "--receive=set.>")
    Client(hub).publish("set/map", b"x" * (3 << 20), retain=True)

    wait_until(lambda: "set.map is too large" in (leaf.api("uplinks")[0]["problem"] or ""), "the leaf shows it")
    assert "set.map is too large" in hub.api("uplinks")[0]["problem"]
