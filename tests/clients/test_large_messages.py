"""Payloads above 1 MiB."""

import os
import socket

import pytest

import nats_support
from mqtt_client import V3
from nats_support import curl, curl_subscribe, flush, json_lines
from nodes import PATIENCE, sinew, wait_until

MIB = 2**20
connect = nats_support.connect


def raw_client(node, then):
    """An MQTT client that sends these bytes and never reads."""
    client = socket.create_connection(("127.0.0.1", node.port("mqtt")), timeout=PATIENCE)
    client.sendall(b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0" + then)
    return client


async def test_16_mib_from_mqtt_reach_every_protocol_on_another_node_in_order(mesh, mqtt, connect, name):
    subscriber, nats = mqtt(mesh[1], V3), await connect(mesh[1].url("nats"))
    subscriber.subscribe(name)
    subscription = await nats.subscribe(name)
    await flush(nats)
    mesh[1].settle()
    payloads, publisher = [b"before", os.urandom(8 * MIB).hex().encode(), b"after"], mqtt(mesh[0])
    assert [publisher.publish(name, payload, retain=len(payload) > MIB) for payload in payloads] == [0, 0, 0]
    assert [subscriber.next().payload for _ in payloads] == payloads
    assert [(await subscription.next_msg(PATIENCE)).data for _ in payloads] == payloads
    # The node may still be fetching the value.
    assert payloads[1] in mesh[2].sinew("sub", name, "--last", "--count=1", "--timeout=25s").stdout


def test_a_large_value_survives_a_restart_and_reaches_a_new_node(nodes, mqtt):
    node, payload = nodes.node(), os.urandom(5 * MIB)
    mqtt(node).publish("devices", payload, retain=True)
    node.stop()
    node.start("--set", "limits.max_message_bytes=64KiB")
    subscriber = mqtt(nodes.node("--bootstrap", node.ready["mesh"][0]))
    subscriber.subscribe("devices")
    assert subscriber.next().payload == payload


@pytest.mark.parametrize("setting, limit", [
    ("mqtt.max_message_bytes=0", 16 * MIB), ("limits.max_message_bytes=1MiB", MIB), ("limits.max_message_bytes=100", 100),
    ("limits.queue_memory=8MiB", 2 * MIB), ("mqtt.max_message_bytes=3MiB", 3 * MIB),
])
def test_the_limit_for_mqtt_follows_the_configuration(nodes, mqtt, setting, limit):
    client = mqtt(nodes.node("--set", setting))
    client.subscribe("a")
    assert client.publish("a", b"x" * limit) == 0
    assert len(client.next().payload) == limit
    client.paho.publish("a", b"x" * (limit + 1))
    assert client.closed() == 0x95


async def test_the_limit_can_be_64_mib_for_nats_and_the_sdk(nodes, connect, tmp_path):
    first, second = nodes.mesh(2, "--set", "limits.max_message_bytes=64MiB")
    client, payload = await connect(second.url("nats")), os.urandom(32 * MIB).hex().encode()
    subscription = await client.subscribe("from.sdk", pending_bytes_limit=128 * MIB)
    await flush(client)
    (tmp_path / "payload").write_bytes(payload)
    first.sinew("pub", "from.sdk", "--file", tmp_path / "payload", "--retain", "--timeout", "25s")
    assert (await subscription.next_msg(PATIENCE)).data == payload
    assert payload in second.sinew("sub", "from.sdk", "--last", "--count=1", "--timeout=25s").stdout
    await client.publish("from.sdk", payload)
    assert (await subscription.next_msg(PATIENCE)).data == payload


def test_a_large_limit_needs_queue_memory(tmp_path):
    refused = sinew(tmp_path, "config", "show", "--set=limits.max_message_bytes=64MiB", "--set=limits.queue_memory=100MiB", check=False)
    assert b"less than four times the largest message" in refused.stderr


def test_stalled_subscribers_share_one_copy_and_delay_nobody(nodes, mqtt):
    node, payload = nodes.node(), b"x" * 16 * MIB
    stalled = [raw_client(node, b"\x82\x06\0\x01\0\x01a\0") for _ in range(40)]
    reader = mqtt(node)
    reader.subscribe("a")
    wait_until(lambda: node.metric("sinew_subscriptions") >= 41, "all have subscribed")
    mqtt(node).publish("a", payload)
    assert reader.next().payload == payload
    with open(f"/proc/{node.process.pid}/status") as status:
        peak_kib = next(int(line.split()[1]) for line in status if line.startswith("VmHWM"))
    assert peak_kib < 320 * 1024, "a copy for each would take 640 MiB"
    for client in stalled:
        client.close()


# In the first case two clients may send at a time, and the others wait. In the second, five may, and fill the memory.
@pytest.mark.parametrize(
    ("mib", "refusal"), [(4, "too many large messages are arriving"), (8, "no memory for its large message")]
)
def test_unfinished_messages_stay_within_the_queue_memory(nodes, mqtt, mib, refusal):
    limits = [f"--set=limits.queue_memory={4 * mib}MiB", "--set=limits.idle_timeout=3s", "--set=limits.keep_alive=1s"]
    node, unfinished = nodes.node(*limits), []
    for _ in range(5):
        try:
            unfinished.append(raw_client(node, b"\x30\x80\x80\x80%c\0\x01a" % (mib // 2) + b"x" * (mib - 1) * MIB))
        except ConnectionError:
            pass
    wait_until(lambda: refusal in node.log.read_text(), "a client is refused")
    client = mqtt(node)
    client.subscribe("a")
    client.publish("a", "small")
    assert client.payloads(1) == ["small"]
    for client in unfinished:
        client.close()


def test_a_stream_refuses_a_large_message(nodes, mqtt, tmp_path):
    node = nodes.node("--set", "limits.max_message_bytes=20MiB")
    node.sinew("stream", "create", "orders", "--topics", "orders.>")
    (tmp_path / "payload").write_bytes(b"x" * (16 * MIB + 1))
    refused = node.sinew("pub", "orders.new", "--file", tmp_path / "payload", "--level", "durable", check=False)
    assert refused.returncode != 0 and b"too large" in refused.stderr
    mqtt(node).publish("orders/new", b"x" * (16 * MIB + 1))
    wait_until(lambda: "a stream holds no message above 16 MiB" in node.log.read_text(), "the refusal is logged")


@pytest.mark.parametrize("memory, is_delivered", [("64MiB", True), ("8MiB", False)])
def test_an_http_subscriber_gets_a_large_message_if_there_is_memory_for_its_copy(nodes, mqtt, memory, is_delivered):
    node, payload = nodes.node("--set", f"limits.queue_memory={memory}"), "x" * 2 * MIB
    subscriber, publisher = curl_subscribe(node, "/sub/a?count=1"), mqtt(node)
    publisher.publish("a", payload, retain=True)
    publisher.publish("a", "small")
    lines = [line.get("payload") or line["missed"] for line in json_lines(subscriber)]
    assert lines == ([payload] if is_delivered else [1, "small"])
    assert curl(node, "/last/a").body == payload.encode()


def test_an_offline_session_keeps_a_large_message_through_a_restart(nodes, mqtt):
    node, payload = nodes.node(), os.urandom(16 * MIB)
    client = mqtt(node, V3, "away", clean=False)
    client.subscribe("a")
    client.disconnect()
    wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") == 1, "the session is offline")
    mqtt(node).publish("a", payload)
    node.stop()
    node.start()
    assert mqtt(node, V3, "away", clean=False, scheme="http").next().payload == payload
