"""Damage in the files of retained values and of MQTT sessions."""

import random
from typing import Any

import pytest

from mqtt_client import V5
from nodes import HERE, Node, Nodes, wait_until

DEVICES = 50


def restart(node: Node, files: dict[str, bytes]) -> None:
    """Starts the node with these damaged files, and checks that it keeps and reports each."""
    node.kill()
    logged = node.log.read_text().count("is damaged")
    for name, content in files.items():
        (node.directory / name).unlink(missing_ok=True)
        (node.directory / name).write_bytes(content)

    node.start()
    wait_until(lambda: node.log.read_text().count("is damaged") == logged + len(files), "the damage is logged")
    assert {name: (node.directory / f"{name}.damaged").read_bytes() for name in files} == files
    assert b"were damaged" in node.sinew("check", "--admin", node.ready["admin"], "--window", "10ms", check=False).stdout


def flipped(content: bytes, bit: int) -> bytes:
    changed = bytearray(content)
    changed[bit // 8] ^= 1 << bit % 8
    return bytes(changed)


def device(node: Node, mqtt: Any, number: int) -> Any:
    return mqtt(node, V5, f"device{number}", clean=False, SessionExpiryInterval=600)


def fill(node: Node, mqtt: Any) -> dict[str, bytes]:
    """Leaves a session and a retained value for each device, and returns the values."""
    values = {f"v/{number}": f"<{number}>".encode().ljust(5_000) for number in range(DEVICES)}
    for number, (topic, value) in enumerate(values.items()):
        client = device(node, mqtt, number)
        client.subscribe("t", 1)
        client.publish(topic, value, retain=True)
        client.disconnect()
    return values


def test_a_flipped_bit_costs_nothing(nodes: Nodes, mqtt: Any) -> None:
    node = nodes.node()
    values = fill(node, mqtt)
    node.stop()
    files = {name: (node.directory / name).read_bytes() for name in ("retained", "mqtt-sessions")}

    for seed in range(12):
        # A third of the flips hit the header, or the front of the first piece.
        choose = random.Random(seed).randrange
        restart(node, {name: flipped(good, choose(8 * (len(good) if seed % 3 else 32))) for name, good in files.items()})
        wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") == DEVICES, "all sessions are restored")

        client = mqtt(node)
        client.subscribe("v/#")
        assert {message.topic: message.payload for message in client.received()} == values, seed
        client.disconnect()


def test_a_hole_costs_only_its_pieces_and_the_sessions_hear_of_a_gap(nodes: Nodes, mqtt: Any) -> None:
    node = nodes.node()
    values = fill(node, mqtt)
    path = node.directory / "retained"
    wait_until(lambda: path.exists() and all(value in path.read_bytes() for value in values.values()), "the values are saved")
    files = {"retained": path.read_bytes()}
    node.stop()
    files["mqtt-sessions"] = (node.directory / "mqtt-sessions").read_bytes()

    restart(node, {name: bytes(512) + good[512:] for name, good in files.items()})
    assert DEVICES - 15 <= node.metric("sinew_retained_persistent_values") < DEVICES
    wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") >= DEVICES - 15, "the later sessions are restored")

    mqtt(node).publish("t", "next")
    [message] = device(node, mqtt, DEVICES - 1).received()
    assert ("Sinew-Gap", "unknown") in message.properties.UserProperty


@pytest.mark.parametrize("length", [0, 14, -9])
@pytest.mark.parametrize("saved", ["retained-v1", "retained-v2"])
def test_a_node_starts_with_retained_values_that_are_cut_off(nodes: Nodes, saved: str, length: int) -> None:
    restart(nodes.node(), {"retained": (HERE / "data" / saved).read_bytes()[:length]})
