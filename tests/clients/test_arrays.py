"""Clients of MQTT, NATS and HTTP and the command get arrays as JSON lists, and are told if JSON cannot hold them."""

import json
from collections.abc import Awaitable, Callable

import nats
import pytest
from nats.js.errors import APIError

from mqtt_client import V5, Client
from nats_support import connect, curl, settle
from nodes import HERE, PATIENCE, Node, Nodes, wait_until

__all__ = ["connect"]

SAMPLES = HERE.parent.parent / "crates/base/wire/tests/wire/stored/arrays-1"
LISTS = b"[[1.0,-2.5],[0.10000000149011612,0.0]]"


def publish(node: Node, topic: str, sample: str, *flags: str) -> None:
    node.sinew("pub", topic, f"--file={SAMPLES / sample}", "--header=Sinew-Kind=arrays", *flags)


def test_mqtt_gets_retained_and_live_arrays(mesh: list[Node], mqtt: Callable[..., Client], name: str) -> None:
    publish(mesh[0], name, "alone", "--retain")
    device = mqtt(mesh[0])
    device.subscribe(name)

    publish(mesh[0], name, "mask")
    publish(mesh[0], name, "alone", "--count=3")
    assert device.payloads(4) == [LISTS.decode()] * 4


async def test_nats_gets_live_and_stored_arrays(mesh: list[Node], connect: Callable[..., Awaitable[nats.NATS]], name: str) -> None:
    client = await connect(mesh[1])
    await client.jetstream().add_stream(name=name, subjects=[name])
    live = await client.subscribe(name)
    await settle(mesh[1], client)
    for sample in ("mask", "alone"):
        publish(mesh[0], name, sample, "--level=durable")

    assert (await live.next_msg(PATIENCE)).data == LISTS
    assert (await client.jetstream().get_msg(name, 2)).data == LISTS
    for durable in (None, "worker"):
        consumer = await client.jetstream().pull_subscribe(name, durable)
        assert [message.data for message in await consumer.fetch(1, PATIENCE)] == [LISTS]


async def test_jetstream_lists_a_key_that_json_cannot_hold(mesh: list[Node], connect: Callable[..., Awaitable[nats.NATS]], name: str) -> None:
    jetstream = (await connect(mesh[1])).jetstream()
    mesh[0].sinew("kv", "create", name)
    for key, sample in (("a", "mask"), ("b", "alone"), ("c", "mask")):
        publish(mesh[0], f"$kv.{name}.{key}", sample, "--level=durable")
    raw = (SAMPLES / "mask").read_bytes()

    bucket = await jetstream.key_value(name)
    assert await bucket.keys() == ["a", "b", "c"]
    assert [entry.value for entry in await bucket.history("c")] == [raw]

    ordered = await jetstream.subscribe(f"$KV.{name}.>", stream=f"KV_{name}", ordered_consumer=True)
    messages = [await ordered.next_msg(PATIENCE) for _ in range(3)]
    assert [(message.data, "Sinew-Unreadable" in (message.headers or {})) for message in messages] == [(raw, True), (LISTS, False), (raw, True)]

    with pytest.raises(APIError, match="JSON cannot hold"):
        await jetstream.get_msg(f"KV_{name}", 1, subject=f"$KV.{name}.>", next=True)


def rows(output: bytes) -> list[dict[str, object]]:
    return [json.loads(line) for line in output.splitlines()]


def test_listings_have_a_key_that_json_cannot_hold(mesh: list[Node], name: str) -> None:
    node = mesh[0]
    node.sinew("kv", "create", name)
    for sample in ("alone", "mask"):
        publish(node, f"$kv.{name}.{sample}", sample, "--level=durable")

    for alone, mask in (rows(node.sinew("kv", "ls", name, "--json").stdout), curl(node, f"/kv/{name}").json()["keys"]):
        assert alone["value"] == LISTS.decode()
        assert "infinity" in str(mask["unreadable"])
    assert [row["arrays"] for row in curl(node, f"/streams/{name}/messages").json()["messages"]] == [True, True]
    assert b"infinity" in node.sinew("kv", "history", f"{name}/mask").stdout
    assert curl(node, f"/kv/{name}/alone").body == LISTS
    refused = curl(node, f"/kv/{name}/mask")
    assert (refused.status, "etag" in refused.headers) == (406, True)


def test_a_replay_without_a_message_does_not_pass_for_complete(mesh: list[Node], name: str) -> None:
    node = mesh[0]
    node.sinew("stream", "create", name)
    for sample in ("alone", "mask", "alone"):
        publish(node, f"{name}.a", sample, "--level=durable")

    for command in (("stream", "export", name), ("sub", f"{name}.a", "--from=first", "--no-follow", "--json")):
        done = node.sinew(*command, "--timeout=20s", check=False)
        assert done.returncode == 3
        assert [row.get("payload") or row["event"] for row in rows(done.stdout)] == [LISTS.decode(), "lagged", LISTS.decode()]
        assert b"cannot show message 2" in done.stderr
    for query in ("", "?from=first"):
        page = curl(node, f"/streams/{name}/messages{query}").json()
        assert ["unreadable" in row for row in page["messages"]] == [False, True, False]


def test_a_retained_value_that_json_cannot_hold_names_the_cause(mesh: list[Node], name: str) -> None:
    publish(mesh[0], name, "mask", "--retain")

    done = mesh[0].sinew("sub", name, "--last", "--for=2s", "--timeout=20s", check=False)
    assert done.returncode == 3
    assert b"infinity" in done.stderr
    assert b"cut off" not in done.stderr
    assert b"unreadable" in curl(mesh[0], f"/peek?topic={name}").body


def test_an_mqtt_replay_reports_a_message_that_json_cannot_hold(nodes: Nodes, mqtt: Callable[..., Client]) -> None:
    node = nodes.node("--set=mqtt.offline_messages=3")
    node.sinew("stream", "create", "cmd")
    device = mqtt(node, V5, "device", clean=False, SessionExpiryInterval=600)
    device.subscribe("cmd/#", 1)
    device.disconnect()
    wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") == 1, "the session is offline")

    publish(node, "cmd.a", "mask", "--level=durable")
    publish(node, "cmd.a", "alone", "--level=durable", "--count=10")

    device = mqtt(node, V5, "device", clean=False, SessionExpiryInterval=600)
    messages = [device.next() for _ in range(10)]
    assert [message.payload for message in messages] == [LISTS] * 10
    assert ("Sinew-Gap", "unknown") in messages[0].properties.UserProperty
