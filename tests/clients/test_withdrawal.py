"""The unacknowledged QoS 1 messages of a persistent MQTT session are not stored behind those that its client sends later."""

import socket

from mqtt_client import V3
from nodes import PATIENCE, wait_until
from test_moving import hosts as hosts
from test_moving import passes, replicate, stored

DISCONNECT = b"\xe0\x00"


def connect_persistently(node, name):
    connection = socket.create_connection(("127.0.0.1", node.port("mqtt")), PATIENCE)
    connection.sendall(bytes([0x10, 12 + len(name)]) + b"\x00\x04MQTT\x04\x00\x00\x00\x00" + bytes([len(name)]) + name)
    assert connection.recv(4) == b"\x20\x02\x00\x00"
    return connection


def packets(*messages):
    """One PUBLISH for each pair of a QoS and a payload. Sent in one piece, those of QoS 1 and 2 share a run."""
    bodies = [(qos, b"\x00\x08meters/a" + bytes([0, id] if qos else []) + text.encode()) for id, (qos, text) in enumerate(messages, 1)]
    return b"".join(bytes([0x30 | qos << 1, len(body)]) + body for qos, body in bodies)


def test_only_what_the_client_sends_again_is_withdrawn(nodes, mqtt):
    alone, *others = replicate(nodes.mesh(3))
    leaving = connect_persistently(alone, b"leaving")
    replaced = connect_persistently(alone, b"replaced")
    staying = mqtt(alone, V3, id="staying", clean=False)
    clean = mqtt(alone, V3)
    live = mqtt(alone)
    live.subscribe("meters/#")

    for node in others:
        node.kill()
    wait_until(lambda: not passes(alone, "/readyz?store"), "the store is missed")

    with leaving, replaced:
        clean.paho.publish("meters/a", "clean", qos=1)
        staying.paho.publish("meters/a", "stays", qos=1)
        replaced.sendall(packets((1, "old")))
        leaving.sendall(packets((1, "old"), (2, "two"), (1, "old"), (0, "zero")) + DISCONNECT)
        live.payloads(7)

        clean.crash()
        successor = mqtt(alone, V3, id="replaced", clean=False)
        successor.paho.publish("meters/a", "new", qos=1)

    for node in others:
        node.start()
    staying.answer()
    successor.answer()

    wait_until(lambda: alone.metric("sinew_store_waiting_bytes") == 0, "no message waits")
    assert sorted(stored(alone)) == ["clean", "new", "stays", "two", "zero"]
    assert alone.metric("sinew_store_withdrawn_total") == 3
    assert alone.metric("sinew_not_stored_recently") == 0
    assert staying.disconnects.empty()


def test_a_script_that_does_not_wait_for_its_acknowledgements_loses_nothing(nodes):
    node = nodes.node()
    node.sinew("stream", "create", "meters")
    readings = [str(number) for number in range(20)]

    with connect_persistently(node, b"script") as script:
        script.sendall(packets(*((1, reading) for reading in readings)) + DISCONNECT)
        wait_until(lambda: stored(node) == readings, "the readings are stored")


def test_a_silent_member_costs_a_sleeping_sensor_no_reading(nodes):
    node, other = nodes.mesh(2, "--set=store.replica=on-request")
    node.sinew("stream", "create", "meters")
    sensors = {str(number): connect_persistently(node, b"sensor%d" % number) for number in range(10)}

    other.pause()
    for reading, sensor in sensors.items():
        with sensor:
            sensor.sendall(packets((1, reading)) + DISCONNECT)

    wait_until(lambda: sorted(stored(node)) == list(sensors), "the readings are stored")
    assert node.metric("sinew_store_withdrawn_total") == 0


def test_a_slow_store_costs_a_sleeping_sensor_no_reading(nodes):
    replica = nodes.node(listen=())
    replica.sinew("stream", "create", "meters")
    node = nodes.node("--set=store.replica=never", "--bootstrap", replica.ready["mesh"][0])
    node.sinew("pub", "meters.a", "first", "--level=acked")

    with connect_persistently(node, b"sensor") as sensor:
        replica.pause()
        # The reading must wait behind another write, because one that is on its way is stored in any case.
        sensor.sendall(packets((0, "second")))
        wait_until(lambda: node.metric("sinew_store_waiting_bytes") > 0, "a write is open")
        sensor.sendall(packets((1, "third")) + DISCONNECT)
    wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") == 1, "the session is offline")
    replica.resume()

    wait_until(lambda: stored(node) == ["first", "second", "third"], "the reading is stored")
    assert node.metric("sinew_store_withdrawn_total") == 0


def test_a_node_that_has_missed_the_move_of_a_device_does_not_store_its_old_state(hosts, mqtt):
    alone, other, third = hosts
    alarm = mqtt(third)
    alarm.subscribe("meters/#")
    before = mqtt(alone, V3, id="door", clean=False)

    alone.cut_off(other, third)
    before.paho.publish("meters/door", "open", qos=1)
    wait_until(lambda: alone.metric("sinew_peers") == 0 and other.metric("sinew_peers") == 1, "the node counts as failed")
    wait_until(lambda: not passes(alone, "/readyz?store"), "the store is missed")

    after = mqtt(other, V3, id="door", clean=False)
    after.publish("meters/door", "open")
    after.publish("meters/door", "closed")
    assert before.disconnects.empty()

    alone.heal(other, third)
    before.closed()
    wait_until(lambda: alone.metric("sinew_store_waiting_bytes") == 0 and alone.metric("sinew_peers") == 2, "the node is back")
    assert alone.metric("sinew_store_withdrawn_total") == 1
    assert before.answers.empty()

    # This message takes the way that the old state would have taken.
    mqtt(alone).publish("meters/node", "back")
    assert stored(other) == ["open", "closed", "back"]
    assert alarm.payloads(3) == ["open", "closed", "back"]
