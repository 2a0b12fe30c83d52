"""Wills, takeovers, persistent sessions and the drain."""

import time

import paho.mqtt.client as paho
import pytest

from mqtt_client import V3, V5, properties
from nodes import wait_until


def wait_for_offline(node, count):
    wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") == count, f"{count} sessions are offline")


@pytest.fixture
def watcher(mesh, mqtt, name):
    """A subscriber of `name` on the third node."""
    client = mqtt(mesh[2])
    client.subscribe(name)
    mesh[2].settle()
    return client


@pytest.mark.parametrize("version", [V3, V5])
def test_the_will_is_published_only_without_a_disconnect(mesh, mqtt, name, watcher, version):
    mqtt(mesh[0], version, name, will={"topic": name, "payload": "orderly"}).disconnect()
    mqtt(mesh[0], version, name, will={"topic": name, "payload": "crashed"}).crash()
    assert watcher.payloads(1) == ["crashed"]


@pytest.mark.parametrize("second", [0, 1], ids=["same node", "other node"])
def test_a_takeover_publishes_the_will_before_the_connack(mesh, mqtt, name, watcher, second):
    will = {"topic": name, "payload": "offline", "retain": True}
    old, new = mqtt(mesh[0], id=name, will=will), mqtt(mesh[second], id=name, will=will)
    new.publish(name, "online", retain=True)
    assert (old.closed(), watcher.payloads(2)) == (0x8E, ["offline", "online"])
    watcher.subscribe(name)
    assert watcher.payloads(1) == ["online"]


def test_a_late_takeover_does_not_mark_a_connected_client_as_offline(nodes, mqtt):
    staying, paused = nodes.mesh(2)
    will = {"topic": "state", "payload": "offline", "retain": True}
    old = mqtt(paused, id="device", will=will)
    old.publish("state", "online before", retain=True)
    wait_until(lambda: staying.metric("sinew_retained_persistent_values") == 1, "the value is replicated")
    paused.pause()
    new = mqtt(staying, id="device", will=will)
    new.publish("state", "online", qos=0, retain=True)
    paused.resume()
    old.paho.disconnect(paho.ReasonCode(paho.PacketTypes.DISCONNECT, identifier=0x04))
    wait_until(lambda: paused.metric('sinew_protocol_clients{protocol="mqtt"}') == 0, "the old session has ended")
    new.subscribe("state")
    assert [message.payload for message in new.received()] == [b"online"]


def test_a_message_does_not_overtake_the_subscription_for_its_answer(mesh, mqtt, name):
    asker, responder = mqtt(mesh[0], V3), mqtt(mesh[1], V3)
    responder.subscribe(name)
    mesh[1].settle()

    for number in range(5):
        topic = f"{name}/{number}"
        asker.subscribe(topic)
        asker.publish(name, topic, qos=0)
        assert responder.payloads(1) == [topic]
        responder.publish(topic, "answer", qos=0)
        assert asker.payloads(1) == ["answer"]


def test_resuming_cancels_a_delayed_will(mesh, mqtt, name, watcher):
    for payload, delay in ("cancelled", 50), ("delayed", 1):
        will = {"topic": name, "payload": payload, "properties": properties("WILLMESSAGE", WillDelayInterval=delay)}
        start = time.monotonic()
        mqtt(mesh[0], id=name, clean=False, will=will, SessionExpiryInterval=60).crash()
    assert watcher.payloads(1) == ["delayed"] and time.monotonic() - start >= 1


def test_a_session_is_kept_on_its_node_and_follows_its_client(mesh, mqtt, name):
    first = mqtt(mesh[1], V3, name, clean=False)
    first.subscribe(name, 1)
    first.disconnect()
    mesh[1].settle()
    publisher = mqtt(mesh[0])
    for number in range(200):
        publisher.publish(name, number)
    second = mqtt(mesh[1], V3, name, clean=False)
    publisher.publish(name, 200)
    assert second.session_present and second.payloads(201) == [str(number) for number in range(201)]
    assert mqtt(mesh[2], V3, name, clean=False).session_present
    mqtt(mesh[0], V3, name, clean=True).disconnect()
    assert not mqtt(mesh[1], V3, name, clean=False).session_present


def test_a_full_offline_session_reports_what_it_dropped_and_expires(nodes, mqtt):
    node = nodes.node("--set", "mqtt.offline_messages=2")
    client = mqtt(node, id="a", SessionExpiryInterval=60)
    client.subscribe("t")
    client.disconnect()
    wait_for_offline(node, 1)
    publisher = mqtt(node)
    for number in range(5):
        publisher.publish("t", number)
    wait_until(lambda: node.metric("sinew_dropped_total") == 3, "the drops are counted")
    client = mqtt(node, id="a", clean=False, SessionExpiryInterval=1)
    first, second = client.received()
    assert (first.payload, first.properties.UserProperty, second.payload) == (b"3", [("Sinew-Missed", "3")], b"4")
    client.disconnect()
    wait_until(lambda: node.metric("sinew_subscriptions") == 0, "the session expires")


def test_messages_for_a_session_on_an_unreachable_node_are_counted_and_reported(nodes, mqtt):
    staying, paused = nodes.mesh(2)
    publisher, client = mqtt(staying), mqtt(paused, id="kept", SessionExpiryInterval=600)
    client.subscribe("t")
    client.disconnect()
    paused.settle()
    paused.pause()
    wait_until(lambda: [peer["state"] for peer in staying.api("peers")] == ["down"], "the node counts as failed")
    assert [publisher.publish("t", "lost") for _ in range(3)] == [0] * 3
    wait_until(lambda: staying.metric("sinew_dropped_total") >= 3, "the drops are counted")
    paused.resume()
    wait_until(lambda: staying.metric("sinew_mqtt_offline_sessions") == 0, "the other node has no copy")
    client = mqtt(paused, id="kept", clean=False)
    wait_until(lambda: any(row["missed"] == 3 for row in paused.api("clients")), "the node has learned of the drops")
    client.publish("t", "next")
    *rescued, last = messages = client.received()
    assert last.payload == b"next" and [message.payload for message in rescued] == [b"lost"] * len(rescued)

    # The node was declared down, so other publishers may have come and gone too. If a copy of the session on the other
    # node has begun to store in time, the count would include messages that have arrived.
    notes = {pair for message in messages for pair in getattr(message.properties, "UserProperty", [])}
    assert notes == {("Sinew-Gap", "unknown")} | (set() if rescued else {("Sinew-Missed", "3")})


def test_a_shared_subscription_prefers_connected_members(nodes, mqtt):
    node = nodes.node()
    offline, online = (mqtt(node, V3, id, clean=False) for id in "ab")
    for member in offline, online:
        member.subscribe("$share/g/jobs")
    offline.disconnect()
    wait_for_offline(node, 1)
    for _ in range(20):
        online.publish("jobs")
    assert len(online.received()) == 20
    online.disconnect()
    wait_for_offline(node, 2)
    mqtt(node).publish("jobs")
    assert sum(len(mqtt(node, V3, id, clean=False).received()) for id in "ab") == 1


def test_clients_and_offline_sessions_are_limited(nodes, mqtt):
    node = nodes.node("--set", "limits.max_clients=2")
    for id, offline in zip("abc", (1, 2, 2)):
        mqtt(node, V3, id, clean=False).disconnect()
        wait_until(lambda: node.metric("sinew_clients") == 0, "the client is gone")
        wait_for_offline(node, offline)
    wait_until(lambda: node.metric("sinew_mqtt_sessions_evicted_total") == 1, "the oldest session is ended")
    assert [mqtt(node, V3, id, clean=False).session_present for id in "ab"] == [False, True]
    assert mqtt(node).reason == 0x97


def test_a_drain_disconnects_clients_and_publishes_their_wills(nodes, mqtt):
    leaving, staying = nodes.mesh(2)
    watcher = mqtt(staying)
    watcher.subscribe("wills")
    staying.settle()
    mqtt(leaving, V3, "offline", clean=False).disconnect()
    clients = [mqtt(leaving, will={"topic": "wills", "payload": number}) for number in range(20)]
    leaving.stop()
    assert {client.closed() for client in clients} == {0x80}, "the connections end without a DISCONNECT"
    assert sorted(map(int, watcher.payloads(20))) == list(range(20))
    assert "the drain timed out" not in leaving.log.read_text()
