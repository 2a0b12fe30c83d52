"""Which messages an MQTT session gets while it is offline, slow or leaving, and what their publishers are told."""

import json
import socket
import urllib.request
from typing import Any

import pytest

from mqtt_client import V5
from nodes import Node, Nodes, sinew, wait_until


def session(mqtt: Any, node: Node, id: str = "valve", **options: Any) -> Any:
    return mqtt(node, V5, id, clean=False, SessionExpiryInterval=600, **options)


def leave(mqtt: Any, node: Node, filter: str, id: str = "valve", qos: int = 1) -> None:
    before = node.metric("sinew_mqtt_offline_sessions")
    client = session(mqtt, node, id)
    assert client.subscribe(filter, qos) == qos
    client.disconnect()
    wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") == before + 1, "the session is offline")


def queued(client: Any) -> list[str]:
    return [message.payload.decode() for message in client.received()]


def report(node: Node, topic: str, payload: str) -> tuple[int, int, int]:
    counts = json.loads(node.sinew("pub", topic, payload, "--json", check=False).stdout)
    return counts["matched"], counts["delivered"], counts["dropped"]


@pytest.mark.parametrize("source", [0, 1], ids=["same node", "other node"])
def test_an_offline_session_gets_the_same_messages_with_and_without_a_report(nodes: Nodes, mqtt: Any, source: int) -> None:
    mesh = nodes.mesh(2)
    leave(mqtt, mesh[0], "cmd")
    leave(mqtt, mesh[0], "cmd", "display", qos=0)
    mesh[0].settle()

    node = mesh[source]
    node.sinew("pub", "cmd", "plain")
    assert report(node, "cmd", "reported") == (1, 1, 0)
    urllib.request.urlopen(f"http://127.0.0.1:{node.port('http')}/pub/cmd", b"http").close()

    with socket.create_connection(("127.0.0.1", node.port("nats"))) as nats, nats.makefile("rb") as lines:
        nats.sendall(b'CONNECT {"verbose":false}\r\nPUB cmd 4\r\nnats\r\nPING\r\n')
        assert b"PONG\r\n" in iter(lines.readline, b"")
    publisher = mqtt(node)
    publisher.publish("cmd", "qos 0", qos=0)
    publisher.publish("cmd", "qos 1")

    assert queued(session(mqtt, mesh[0])) == ["plain", "reported", "http", "qos 1"]
    assert queued(session(mqtt, mesh[0], "display")) == []


@pytest.mark.parametrize("is_on_leaf", [False, True])
def test_a_plain_publish_crosses_an_uplink_to_an_offline_session(nodes: Nodes, mqtt: Any, is_on_leaf: bool) -> None:
    hub, identity = nodes.node(), nodes.home / "leaf.id"
    sinew(nodes.home, "key", "new", "--identity", identity)
    leaf = nodes.node("--uplink", identity, "--hub", hub.url("tls"), "--send", "cmd", "--receive", "cmd")
    wait_until(lambda: hub.metric("sinew_leaf_up"), "the uplink is up")
    home, far = (leaf, hub) if is_on_leaf else (hub, leaf)
    leave(mqtt, home, "cmd")
    watcher = mqtt(home)
    watcher.subscribe("cmd")
    home.settle()

    far.sinew("pub", "cmd", "plain")
    assert watcher.payloads(1) == ["plain"]
    mqtt(far).publish("cmd", "qos 0", qos=0)
    assert watcher.payloads(1) == ["qos 0"]
    assert queued(session(mqtt, home)) == ["plain"]


def test_a_report_does_not_count_a_message_that_an_offline_session_has_no_room_for(nodes: Nodes, mqtt: Any) -> None:
    node = nodes.node("--set=mqtt.offline_messages=2")
    leave(mqtt, node, "cmd")
    leave(mqtt, node, "news", "display", qos=0)
    assert node.sinew("pub", "news", "x", "--require-subscribers", check=False).returncode != 0

    publisher = mqtt(node)
    publisher.publish("cmd", "first")
    node.sinew("pub", "cmd", "--lines", input=b"noise\n" * 100)
    assert report(node, "cmd", "displaced") == (1, 1, 0)
    publisher.publish("cmd", "second")
    assert report(node, "cmd", "refused") == (1, 0, 1)
    assert queued(session(mqtt, node)) == ["first", "second"]


def test_level_fire_does_not_displace_qos_1_from_the_queue_of_a_slow_client(nodes: Nodes, mqtt: Any) -> None:
    node = nodes.node("--set=limits.queue_memory=64MiB")
    slow = mqtt(node, ReceiveMaximum=1)
    slow.paho.manual_ack_set(True)
    slow.subscribe("cmd")
    publisher = mqtt(node)
    publisher.publish("cmd", "first")
    publisher.publish("cmd", "second")

    node.sinew("pub", "cmd", "--lines", input=(b"x" * 500_000 + b"\n") * 100)
    wait_until(lambda: node.metric('sinew_dropped_total{reason="queue_full"}') > 0, "the queue overflows")
    slow.paho.ack(slow.next().mid, 1)
    assert slow.next().payload[:10] == b"second"


@pytest.mark.parametrize("expiry", [0, 600], ids=["clean", "persistent"])
def test_a_leaving_member_hands_over_what_it_has_not_acknowledged(nodes: Nodes, mqtt: Any, expiry: int) -> None:
    mesh = nodes.mesh(2)
    leaving = mqtt(mesh[0], id="worker", SessionExpiryInterval=expiry)
    leaving.paho.manual_ack_set(True)
    leaving.subscribe("$share/g/jobs")
    mesh[0].sinew("pub", "jobs", "--lines", "--header=mqtt-qos=1", input=b"a\nb\nc\n")
    leaving.paho.ack([leaving.next() for _ in "abc"][1].mid, 1)

    other = mqtt(mesh[1])
    other.subscribe("$share/g/jobs")
    mesh[1].settle()
    leaving.disconnect()
    assert other.payloads(2) == ["a", "c"]
    assert queued(other) == queued(session(mqtt, mesh[0], "worker")) == []


def test_the_only_member_keeps_what_it_has_not_acknowledged(nodes: Nodes, mqtt: Any) -> None:
    node = nodes.node()
    member = session(mqtt, node)
    member.paho.manual_ack_set(True)
    member.subscribe("$share/g/jobs")
    mqtt(node).publish("jobs", "a")
    member.next()
    member.crash()

    again = session(mqtt, node).next()
    assert (again.payload, again.dup) == (b"a", True)


def test_a_session_at_qos_2_gets_each_stored_message_once_although_its_node_crashes(nodes: Nodes, mqtt: Any) -> None:
    staying, crashing = nodes.mesh(2)
    staying.sinew("stream", "create", "cmd", "--replicas", "1")
    catalog = crashing.directory / "stored-topics.json"
    wait_until(lambda: catalog.exists() and '"cmd"' in catalog.read_text(), "the node knows the stream")
    valve = session(mqtt, crashing)
    valve.subscribe("cmd/#", 2)

    publisher = mqtt(staying)
    for command in "open", "close":
        publisher.publish("cmd/valve", command, qos=2)
    assert valve.payloads(2) == ["open", "close"]
    crashing.kill()
    for command in "open", "close", "open":
        publisher.publish("cmd/valve", command, qos=2)

    valve = session(mqtt, staying)
    publisher.publish("cmd/valve", "last", qos=2)
    got = [valve.next() for _ in range(4)]
    assert [(message.payload, message.qos) for message in got] == [(text, 2) for text in (b"open", b"close", b"open", b"last")]
