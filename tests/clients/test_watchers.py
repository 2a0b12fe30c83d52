"""Watching changes nothing for a JetStream publisher. For other subscribers, the stream's `replies` decides."""

import contextlib
import json
import shutil
import urllib.request

import pytest

from mqtt_client import V3, V5
from nats_support import after_opening, flush
from nodes import HERE, PATIENCE, sinew, wait_until

WITHHELD = "sinew_jetstream_withheld_acks_total"
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def replies(node, name):
    return json.loads(node.sinew("stream", "info", name, "--json").stdout)["replies"]


@contextlib.contextmanager
def watching(node, name, mqtt):
    """One watcher of each kind. Yields a function that returns the next payload of each."""
    device = mqtt(node, V3)
    device.subscribe(f"{name}/#")
    with (
        DIRECT.open(f"{node.url('http')}/sub/{name}.**", timeout=PATIENCE) as page,
        node.running("sub", f"{name}.*", "--json", "--settle") as command,
    ):
        assert command.stderr.readline()
        node.settle()
        yield lambda: [*device.payloads(1), *(next(after_opening(lines))["payload"] for lines in (page, command.stdout))]


async def respond(client, subject):
    async def answer(message):
        if message.reply:
            await message.respond(b"mine")

    subscription = await client.subscribe(subject, cb=answer)
    await flush(client)
    return subscription


@pytest.mark.parametrize("watched", [0, 1])
async def test_watchers_get_the_message_and_its_publisher_the_acknowledgement(mesh, name, watched, jetstream, mqtt):
    mesh[0].sinew("stream", "create", name)
    with watching(mesh[watched], name, mqtt) as seen:
        for seq, node in enumerate(mesh, 1):
            assert (await (await jetstream(node)).publish(f"{name}.a", b"x")).seq == seq
            assert seen() == ["x"] * 3


async def test_a_responder_beside_watchers_answers_until_it_leaves(mesh, name, connect, mqtt):
    mesh[0].sinew("stream", "create", name, "--replies=if-unanswered")
    responder = await connect(mesh[1])
    client = await connect(mesh[2])
    before = mesh[2].metric(WITHHELD)

    with watching(mesh[1], name, mqtt):
        subscription = await respond(responder, f"{name}.>")
        mesh[1].settle()
        assert (await client.request(f"{name}.a", b"x", PATIENCE)).data == b"mine"
        assert mesh[2].metric(WITHHELD) == before + 1
        wait_until(lambda: f"sinew stream set {name} --replies always" in mesh[2].log.read_text(), "the log has the cure")

        await subscription.unsubscribe()
        await flush(responder)
        mesh[1].settle()
        assert (await client.jetstream(timeout=PATIENCE).publish(f"{name}.a")).stream == name


async def test_the_setting_applies_on_every_node(mesh, name, connect, mqtt):
    clients = [await connect(node) for node in mesh]
    mqtt(mesh[0], V5).subscribe(f"{name}/#")
    await respond(clients[0], f"{name}.>")
    mesh[0].settle()

    mesh[1].sinew("stream", "create", name, "--replies", "always")
    for client in clients:
        assert (await client.jetstream(timeout=PATIENCE).publish(f"{name}.a")).stream == name

    change = urllib.request.Request(f"{mesh[2].url('http')}/streams/{name}?replies=never", method="PATCH")
    with DIRECT.open(change, timeout=PATIENCE) as response:
        assert json.load(response)["replies"] == "never"
    for number, client in enumerate(clients):
        assert (await client.request(f"{name}.a", b"x", PATIENCE, headers={"Nats-Msg-Id": str(number)})).data == b"mine"


async def test_the_defaults_are_shown_and_other_changes_keep_the_value(nodes, jetstream):
    node = nodes.node()
    node.sinew("stream", "create", "own")
    node.sinew("kv", "create", "config")
    await (await jetstream(node)).add_stream(name="theirs")
    assert [replies(node, name) for name in ("own", "config", "theirs")] == ["always"] * 3
    assert b"a bucket always replies" in node.sinew("stream", "set", "config", "--replies=never", check=False).stderr

    node.sinew("stream", "set", "own", "--no-ack")
    assert replies(node, "own") == "never"
    node.sinew("stream", "set", "own", "--ack", "--keep-count=5")
    node.stop()
    node.start()
    assert replies(node, "own") == "always"


def test_a_restored_old_log_takes_the_setting_at_once(nodes):
    shutil.copytree(HERE.parent / "store-imports", nodes.home / "node0/store/0")
    node = nodes.node()
    node.sinew("store", "recover", "--force")
    node.sinew("stream", "create", "own", "--no-ack")
    node.sinew("stream", "set", "own", "--ack", "--replies=never")
    assert replies(node, "own") == "never"


@pytest.mark.parametrize("watched", ["hub", "leaf"])
async def test_watchers_change_nothing_across_an_uplink(nodes, watched, jetstream, mqtt):
    hub = nodes.node()
    hub.sinew("stream", "create", "orders")
    sinew(nodes.home, "key", "new", "--identity", nodes.home / "leaf.id")
    leaf = nodes.node("--uplink", nodes.home / "leaf.id", "--hub", hub.url("tls"), "--send=orders.>", "--receive=orders.>")
    wait_until(lambda: leaf.api("uplinks")[0]["state"] == "up", "the uplink is up")
    hub.settle()

    with watching(hub if watched == "hub" else leaf, "orders", mqtt) as seen:
        for seq, node in enumerate((hub, leaf), 1):
            assert (await (await jetstream(node)).publish("orders.a", b"x")).seq == seq
            assert seen() == ["x"] * 3
