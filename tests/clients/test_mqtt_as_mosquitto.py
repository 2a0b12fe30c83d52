"""Details in which the devices and the configurations of a Mosquitto broker rely on it."""

import socket
import struct
import subprocess
from typing import Any

import pytest

from jetstream_support import Mesh
from mqtt_client import V3
from nodes import PATIENCE, Node, Nodes, wait_until
from test_import import at, is_listening, run_import, start_imported


def connack(node: Node, protocol: bytes, rest: bytes) -> bytes:
    body = struct.pack("!H", len(protocol)) + protocol + rest
    with socket.create_connection(("127.0.0.1", node.port("mqtt")), PATIENCE) as client:
        client.sendall(bytes([0x10, len(body)]) + body)
        return client.recv(1000)


def test_only_mqtt_3_1_may_give_a_qos_without_a_will(mesh: Mesh) -> None:
    assert connack(mesh[0], b"MQIsdp", b"\3\x0a\0\0\0\1a") == b"\x20\2\0\0"
    assert connack(mesh[0], b"MQTT", b"\4\x0a\0\0\0\1a") == b""


def test_a_packet_of_the_announced_size_is_accepted(nodes: Nodes, mqtt: Any) -> None:
    node = nodes.node("--set=mqtt.max_message_bytes=100KiB")
    answer = connack(node, b"MQTT", b"\5\2\0\x3c\0\0\1a")
    (size,) = struct.unpack_from("!I", answer, answer.index(0x27, 3) + 1)
    assert mqtt(node).publish("a", bytes(size - 10)) == 0


@pytest.mark.parametrize("other_node", [0, 1])
def test_a_persistent_member_leaves_its_queue_to_the_others(mesh: Mesh, mqtt: Any, name: str, other_node: int) -> None:
    stuck = mqtt(mesh[0], id=name, SessionExpiryInterval=3600, ReceiveMaximum=1)
    stuck.paho.manual_ack_set(True)
    stuck.subscribe(f"$share/g/{name}")
    publisher = mqtt(mesh[0])
    for number in range(20):
        publisher.publish(name, str(number))
    assert stuck.payloads(1) == ["0"]

    other = mqtt(mesh[other_node])
    other.subscribe(f"$share/g/{name}")
    mesh[other_node].settle()
    stuck.crash()
    assert sorted(map(int, other.payloads(20))) == list(range(20))


def test_an_offline_session_keeps_qos_0_in_order_through_a_restart(nodes: Nodes, mqtt: Any) -> None:
    (nodes.home / "mosquitto.conf").write_text("listener 18931\nbind_interface lo\nallow_anonymous true\nqueue_qos0_messages true\n")
    run_import(nodes, nodes.home / "mosquitto.conf", "--no-retained")
    node = start_imported(nodes)
    away = mqtt(at(18931), V3, "away", clean=False)
    away.subscribe("a", 0)
    away.disconnect()
    wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") == 1, "the session is offline")

    # More than one write, with no acknowledgement that would ask for the next.
    payloads = [str(number) * 50_000 for number in range(50)]
    publisher = mqtt(at(18931))
    for number, payload in enumerate(payloads):
        publisher.publish("a", payload, qos=number % 2)
    node.stop()
    node.start()

    back = mqtt(at(18931), V3, "away", clean=False)
    assert back.payloads(50) == payloads
    back.publish("a", "live")
    assert back.payloads(1) == ["live"]


def test_a_listener_takes_only_the_connections_of_its_interface(nodes: Nodes) -> None:
    subprocess.run("ip link add garden type bridge && ip address add 192.0.2.9/32 dev garden && ip link set garden up", shell=True, check=True)
    try:
        lines = ["allow_anonymous true", "listener 18932", "bind_interface garden", "listener 18933", "bind_interface garden", "listener 18933 127.0.0.1"]
        (nodes.home / "mosquitto.conf").write_text("\n".join(lines))
        run_import(nodes, nodes.home / "mosquitto.conf", "--no-retained")
        start_imported(nodes)

        for port in (18932, 18933):
            socket.create_connection(("192.0.2.9", port), PATIENCE).close()
        assert [is_listening(18932), is_listening(18933)] == [False, True]
    finally:
        subprocess.run(["ip", "link", "delete", "garden"], check=True)
