"""Persistent retained values: limits, restarts and replication."""

import shutil

import pytest

from mqtt_client import V3
from nodes import HERE, wait_until


@pytest.fixture
def retained(mqtt):
    """Reads a node's retained values as a new subscriber gets them."""

    def read(node, filter="v/#", **options):
        client = mqtt(node, **options)
        client.subscribe(filter)
        values = {message.topic: message.payload.decode() for message in client.received() if message.retain}
        client.disconnect()
        return values

    return read


def test_a_subscriber_that_races_with_a_value_from_another_node_gets_it(mesh, mqtt, name):
    publisher, subscriber = mqtt(mesh[0]), mqtt(mesh[2])
    for number in range(100):
        publisher.publish(f"{name}/{number}", number, qos=0, retain=True)
        subscriber.subscribe(f"{name}/{number}")
        assert subscriber.payloads(1) == [str(number)]


def test_a_filter_repeated_in_one_packet_gets_its_value_once(mesh, mqtt, name):
    client = mqtt(mesh[0], version=V3)
    client.publish(name, "on", retain=True)
    client.paho.subscribe([(name, 1)] * 50)
    assert len(client.answer()[1]) == 50
    assert [message.payload for message in client.received()] == [b"on"]


def test_an_existing_subscriber_gets_each_update_once(mesh, mqtt, name):
    publisher, subscriber = mqtt(mesh[0]), mqtt(mesh[2])
    subscriber.subscribe(name)
    mesh[2].settle()
    for payload in "on", "off", "":
        publisher.publish(name, payload, retain=True)
    assert [(message.payload, message.retain) for message in subscriber.received()] == [(b"on", False), (b"off", False), (b"", False)]


def test_concurrent_updates_end_with_the_same_value_everywhere(mesh, mqtt, name, retained):
    publishers = [mqtt(node) for node in mesh]
    for number in range(150):
        publishers[number % 3].paho.publish(f"{name}/{number // 3}", number, retain=True)

    def agree():
        first, second, third = (retained(node, f"{name}/#") for node in mesh)
        return len(first) == 50 and first == second == third

    wait_until(agree, "all nodes have the same values")


def test_values_outlive_their_node_and_a_returning_node_catches_up(nodes, mqtt, retained):
    staying, returning, dying = nodes.mesh(3)
    publisher = mqtt(dying)
    for topic in "v/kept", "v/changed", "v/deleted":
        publisher.publish(topic, "old", retain=True)
    wait_until(lambda: len(retained(returning)) == 3, "the values are replicated")
    returning.stop()
    large = "x" * 2**20
    for topic, payload in ("v/changed", "new"), ("v/deleted", ""), ("v/large", large):
        publisher.publish(topic, payload, retain=True)
    expected = {"v/kept": "old", "v/changed": "new", "v/large": large}
    wait_until(lambda: retained(staying) == expected, "the changes are replicated")
    dying.kill()
    returning.start()
    wait_until(lambda: retained(returning) == expected, "the node has caught up")
    assert retained(staying) == expected


def test_values_survive_a_crash_and_a_restart_until_they_expire(nodes, mqtt, retained):
    node = nodes.node()
    mqtt(node).publish("v/mqtt", "1", retain=True)
    wait_until((node.directory / "retained").exists, "the value is saved")
    node.kill()
    node.start()
    node.sinew("pub", "v.sdk", "2", "--retain")
    mqtt(node).publish("v/brief", "3", retain=True, MessageExpiryInterval=1)
    node.stop()
    node.start("--set", "limits.retained_values=1")
    wait_until(lambda: retained(node) == {"v/mqtt": "1", "v/sdk": "2"}, "only the brief value is gone")


def test_a_full_node_refuses_new_topics(nodes, mqtt, retained):
    node = nodes.node("--set", "limits.retained_values=2")
    client = mqtt(node)
    assert [client.publish(f"v/{topic}", number, retain=True) for number, topic in enumerate("abca")] == [0, 0, 0x97, 0]
    assert node.metric("sinew_retained_refused_total") == 1
    assert node.sinew("pub", "v.x", "sdk", "--retain", check=False).returncode == 1
    assert retained(node) == {"v/a": "3", "v/b": "1"}
    client.publish("v/a", "", retain=True)
    assert client.publish("v/c", "4", retain=True) == 0


@pytest.mark.parametrize("persist, expected", [("false", {}), ("true", {"v/a": "1"})])
def test_without_an_mqtt_listener_sdk_values_persist_only_on_request(nodes, retained, persist, expected):
    node = nodes.node("--set", f"persist_retained={persist}", listen=["http"])
    node.sinew("pub", "v.a", "1", "--retain")
    node.stop()
    node.start()
    assert retained(node, scheme="http") == expected


def test_an_sdk_value_is_persistent_by_default(nodes, retained):
    node = nodes.node(listen=["http"])
    node.sinew("pub", "v.a", "1", "--retain")
    node.stop()
    node.start()
    assert retained(node, scheme="http") == {"v/a": "1"}


def test_a_file_of_format_1_is_read_and_one_of_a_later_format_stops_the_start(nodes, mqtt):
    node = nodes.node()
    node.stop()
    file, saved = node.directory / "retained", HERE / "data/retained-v1"
    good = saved.read_bytes()
    file.write_bytes(good[:8] + b"\4" + good[9:])
    with pytest.raises(AssertionError, match="has format 4"):
        node.start()
    node.kill()
    shutil.copy(saved, file)
    node.start()
    client = mqtt(node)
    client.subscribe("v/#")
    [message] = client.received()
    assert (message.topic, message.payload, message.qos, message.properties.ContentType) == ("v/Living Room", b"21.5", 1, "text/plain")


def test_a_periodic_repair_brings_a_value_whose_copy_was_refused(nodes, mqtt, retained):
    large = nodes.node()
    small = nodes.node("--bootstrap", large.ready["mesh"][0], "--set", "limits.retained_values=1")
    publisher, subscriber = mqtt(large), mqtt(small)
    for topic in "v/a", "v/b":
        publisher.publish(topic, "1", retain=True)
    wait_until(lambda: len(retained(small)) == 2, "the small node is full")
    publisher.publish("v/c", "late", retain=True)
    wait_until(lambda: small.metric("sinew_retained_refused_total") > 0, "the copy is refused")
    subscriber.subscribe("v/c")
    publisher.publish("v/a", "", retain=True)
    assert subscriber.payloads(1) == ["late"]


@pytest.mark.parametrize("file", ["retained", "retained.recent-0", "retained.recent-1"])
def test_a_file_of_format_2_is_read(nodes, retained, file):
    node = nodes.node()
    node.stop()
    shutil.copy(HERE / "data/retained-v2", node.directory / file)
    node.start()
    assert retained(node) == {"v/kept": "old", "v/changed": "new"}


def test_changes_are_appended_and_outlast_a_kill_and_a_drain(nodes, mqtt, retained):
    node = nodes.node()
    file, client = node.directory / "retained", mqtt(node)
    for topic in "v/kept", "v/changed", "v/deleted":
        client.publish(topic, "old", retain=True)

    def saved(text):
        content = file.read_bytes() if file.exists() else b""
        return content if text in content[: int.from_bytes(content[12:20], "little")] else None

    before = wait_until(lambda: saved(b"v.deleted"), "the values are saved")
    client.publish("v/deleted", "", retain=True)
    client.publish("v/changed", "new", retain=True)
    after = wait_until(lambda: saved(b"new"), "the changes are saved")
    assert after[24:].startswith(before[24:]) and after.count(b"v.kept") == 1
    for end in node.kill, node.stop:
        end()
        assert file.read_bytes()[8] == 2
        node.start()
        assert retained(node) == {"v/kept": "old", "v/changed": "new"}


def test_a_large_home_has_every_value_after_a_restart_and_on_a_new_node(nodes, mqtt):
    node = nodes.node()
    topics = {f"home/{device}/{entity}/config" for device in range(180) for entity in range(70)}
    publisher = mqtt(node)
    for topic in topics:
        publisher.paho.publish(topic, "x" * 600, retain=True)
    wait_until(lambda: node.metric("sinew_retained_persistent_values") == len(topics), "all are retained")
    node.stop()
    node.start()
    second = nodes.node("--bootstrap", node.ready["mesh"][0])
    wait_until(lambda: second.metric("sinew_retained_persistent_values") == len(topics), "the new node has all")
    subscriber = mqtt(node)
    subscriber.subscribe("home/+/+/config")
    assert sorted(message.topic for message in subscriber.received()) == sorted(topics)
    printed = second.sinew("sub", "home.>", "--last", "--json", "--count", len(topics)).stdout
    assert len(set(printed.splitlines())) == len(topics)


def test_values_stay_with_the_realm_that_wrote_them(nodes, mqtt, retained):
    node = nodes.node()
    mqtt(node).publish("v/limit", "default", retain=True)
    node.stop()

    node.start("--realm", "other")
    assert retained(node) == {} and "set aside" in node.log.read_text()
    mqtt(node).publish("v/limit", "other", retain=True)

    for realm in "default", "other":
        node.stop()
        node.start("--realm", realm)
        assert retained(node) == {"v/limit": realm}
