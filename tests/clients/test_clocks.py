"""A wrong clock expires nothing and reorders nothing, and a long pause counts once it is confirmed."""

import glob
import json
import time
from pathlib import Path
from typing import Any

import pytest

from hosts import Host, bridged
from mqtt_client import V3, Client
from nodes import Node, Nodes, sinew, wait_until
from store_support import status, wait_for_finding, wait_for_voters


def faked(clock: str | Path) -> list[str]:
    """What a command needs before it to have this clock."""
    libraries = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    assert libraries, "install the package faketime"
    source = [f"FAKETIME={clock}"] if isinstance(clock, str) else [f"FAKETIME_TIMESTAMP_FILE={clock}", "FAKETIME_CACHE_DURATION=1"]
    return ["env", f"LD_PRELOAD={libraries[0]}", *source, "FAKETIME_DONT_FAKE_MONOTONIC=1", "FAKETIME_FORCE_MONOTONIC_FIX=0", "NO_FAKE_STAT=1"]


def restart(node: Node, clock: str | Path, *arguments: str) -> None:
    if node.process.poll() is None:
        node.stop()
    node.command = [*faked(clock), *node.command[node.command.index("up") - 1 :]]
    node.start(*arguments)


def rows(node: Node) -> list[Any]:
    lines = node.sinew("sub", "log.>", "--from=first", "--no-follow", "--json", "--timeout=20s").stdout.splitlines()
    return [row for row in map(json.loads, lines) if "seq" in row]


def texts(node: Node) -> list[str]:
    return [row["payload"] for row in rows(node)]


def store(node: Node, text: str, *flags: str) -> None:
    node.sinew("pub", "log.a", text, "--level=durable", "--timeout=20s", *flags)


def hub_and_leaf(nodes: Nodes) -> tuple[Node, Node]:
    hub = nodes.node(listen=())
    sinew(nodes.home, "key", "new", "--identity", nodes.home / "leaf.id")
    leaf = nodes.node("--uplink", nodes.home / "leaf.id", "--hub", hub.url("tls"), listen=())
    leaf.sinew("stream", "create", "log", "--keep=90d", "--to-hub")
    return hub, leaf


def test_retention_waits_for_an_operator_after_a_long_pause(nodes: Nodes) -> None:
    node = nodes.node(listen=())
    node.sinew("stream", "create", "log", "--keep=90d")
    store(node, "brief", "--ttl=1d")
    store(node, "old")

    restart(node, "+2d")
    wait_until(lambda: texts(node) == ["old"], "a short pause counts at once")

    restart(node, "+1y")
    store(node, "new")
    restart(node, "+1y")
    wait_for_finding(node, "warning", "retention by age waits")
    assert texts(node) == ["old", "new"]

    node.sinew("store", "confirm-time")
    wait_until(lambda: texts(node) == ["new"], "the old message expires")
    wait_for_finding(node, "ok", "single copy")


def test_replicas_confirm_a_pause_to_each_other(nodes: Nodes) -> None:
    first, *others = mesh = nodes.mesh(3, listen=())
    first.sinew("stream", "create", "log", "--keep=90d", "--replicas=3", "--timeout=20s")
    wait_for_voters(*mesh)
    store(first, "old")
    first.sinew("store", "confirm-time")

    for node in mesh:
        node.kill()
    restart(first, "+1y")
    for node in others:
        restart(node, "+1y", "--bootstrap", first.ready["mesh"][0])

    store(first, "new")
    wait_until(lambda: texts(first) == ["new"], "the old message expires")


def test_only_a_hub_with_the_same_date_confirms_a_pause(nodes: Nodes) -> None:
    hub, leaf = hub_and_leaf(nodes)
    store(leaf, "old", "--ttl=1d")
    leaf.sinew("store", "confirm-time")

    restart(leaf, "+1y")
    hub.sinew("stream", "create", "log")
    store(leaf, "new")
    wait_until(lambda: texts(hub) == ["old", "new"], "the hub has both")
    wait_until(lambda: status(leaf)["unconfirmed_ms"], "the leaf still waits")
    assert [row["headers"]["Sinew-Leaf-Time"] for row in rows(hub)] == [row["time"] for row in rows(leaf)]

    restart(hub, "+1y", "--listen", hub.url("tls"))
    wait_until(lambda: texts(leaf) == ["new"], "the old message expires")


def test_a_clock_that_is_days_ahead_expires_nothing_that_the_hub_lacks(nodes: Nodes) -> None:
    hub, leaf = hub_and_leaf(nodes)
    leaf.sinew("stream", "set", "log", "--keep=1d")
    store(leaf, "unsent")

    restart(leaf, "+3d")
    wait_for_finding(leaf, "warning", "retention by age waits")
    hub.sinew("stream", "create", "log")
    wait_until(lambda: texts(hub) == ["unsent"], "the hub has it")

    restart(leaf, "+0")
    wait_for_finding(leaf, "ok", "single copy")
    assert texts(leaf) == ["unsent"]


def retained(node: Node) -> list[bytes]:
    return sorted(node.sinew("sub", "state.>", "--last", "--for=200ms").stdout.split())


@pytest.mark.parametrize("clock", ["-1y", "+1y"])
def test_a_retained_value_keeps_its_time_to_live_between_different_clocks(nodes: Nodes, clock: str) -> None:
    hub, leaf = hub_and_leaf(nodes)
    restart(leaf, clock, "--send=state.up.>", "--receive=state.down.>")
    for node, way in ((leaf, "up"), (hub, "down")):
        node.sinew("pub", f"state.{way}.brief", "brief", "--retain", "--ttl=2s")
        node.sinew("pub", f"state.{way}.long", way, "--retain", "--ttl=1h")

    wait_until(lambda: retained(hub) == retained(leaf) == [b"down", b"up"], "both have only the lasting values")


def retain_a_year_ago(nodes: Nodes) -> tuple[Node, Path]:
    """Returns the node, and the file that sets its clock."""
    clock = nodes.home / "clock"
    clock.write_text("-1y")
    node = nodes.node(listen=())
    restart(node, clock)
    node.sinew("pub", "state.door", "shut", "--retain", "--ttl=1h")
    return node, clock


def test_a_retained_value_survives_a_restart_after_the_clock_was_set(nodes: Nodes) -> None:
    node, clock = retain_a_year_ago(nodes)

    clock.write_text("+0")
    wait_until(lambda: node.metric("sinew_clock_jumps_total"), "the clock is set")
    restart(node, clock)
    wait_until(lambda: retained(node) == [b"shut"], "the value is back")


def test_a_retained_value_survives_a_crash_after_the_clock_was_set(nodes: Nodes) -> None:
    node, clock = retain_a_year_ago(nodes)
    wait_until(lambda: list(nodes.home.rglob("retained")), "the value is saved")
    [file] = nodes.home.rglob("retained")
    saved = file.read_bytes()

    clock.write_text("+0")
    wait_until(lambda: file.read_bytes() != saved, "it is saved with the new date")
    node.process.kill()
    node.process.wait()
    restart(node, clock)
    wait_until(lambda: retained(node) == [b"shut"], "the value is back")


def set_clock(node: Node, clock: Path, offset: str) -> None:
    jumps = node.metric("sinew_clock_jumps_total")
    clock.write_text(offset)
    wait_until(lambda: node.metric("sinew_clock_jumps_total") > jumps, "the clock is set")


@pytest.mark.parametrize("joins_later", [False, True])
def test_the_latest_connection_of_a_partition_stays_after_a_clock_was_ahead(nodes: Nodes, mqtt: Any, joins_later: bool) -> None:
    def announce(node: Node, number: int) -> Client:
        device: Client = mqtt(node, V3, "device", will={"topic": "state/device", "payload": f"offline-{number}", "retain": True})
        device.publish("state/device", f"online-{number}", retain=True)
        return device

    def join() -> Host:
        host = Host(nodes)
        wait_until(lambda: first.metric("sinew_peers") == host.metric("sinew_peers") == 1, "the nodes have met")
        return host

    clock = nodes.home / "clock"
    clock.write_text("+0")
    with bridged():
        first = Host(nodes, prefix=faked(clock))
        second = None if joins_later else join()
        set_clock(first, clock, "+1h")
        device = announce(first, 1)
        set_clock(first, clock, "+0")

        second = second or join()
        wait_until(lambda: second.metric("sinew_mqtt_backup_sessions") == 1, "the session has a backup")
        device.publish("state/device", "ready", retain=True)
        wait_until(lambda: retained(second) == [b"ready"], "both have the value")

        first.cut_off(second)
        wait_until(lambda: first.metric("sinew_peers") == second.metric("sinew_peers") == 0, "they are apart")
        for number in 2, 3, 4:
            earlier = announce(first, number)
        time.sleep(1)
        latest = announce(second, 5)

        first.heal(second)
        wait_until(lambda: not (earlier.disconnects.empty() and latest.disconnects.empty()), "one connection is left")
        assert latest.disconnects.empty()
        wait_until(lambda: retained(first) == retained(second) == [b"online-5"], "the device is online")


def test_a_client_stays_on_a_new_node_that_then_meets_its_session_from_the_future(nodes: Nodes, mqtt: Any) -> None:
    old = nodes.node()
    restart(old, "+1h")
    neighbour = nodes.node("--bootstrap", old.ready["mesh"][0])
    wait_until(lambda: old.metric("sinew_peers") == 1, "the nodes have met")
    mqtt(old, V3, "device", clean=False).subscribe("cmd")
    wait_until(lambda: b"cmd" in b"".join(file.read_bytes() for file in old.directory.glob("mqtt-sessions")), "the session is saved")
    wait_until(lambda: neighbour.metric("sinew_mqtt_backup_sessions") == 1, "the session has a backup")

    old.kill()
    wait_until(lambda: neighbour.metric("sinew_mqtt_offline_sessions") == 1, "the session is recovered")
    mqtt(neighbour).publish("cmd", "queued")
    neighbour.pause()
    new = nodes.node("--bootstrap", neighbour.ready["mesh"][0])
    device = mqtt(new, V3, "device", clean=False)
    device.subscribe("cmd")

    neighbour.resume()
    wait_until(lambda: not (device.messages.empty() and device.disconnects.empty()), "the copies have met")
    assert device.disconnects.empty()
    assert device.payloads(1) == ["queued"]


def test_a_large_run_has_room_for_the_time_of_its_leaf(nodes: Nodes) -> None:
    hub, leaf = hub_and_leaf(nodes)
    lines = [str(number % 10) for number in range(20_000)]
    leaf.sinew("pub", "log.a", "--lines", "--level=durable", input="\n".join(lines).encode())

    hub.sinew("stream", "create", "log")
    wait_until(lambda: texts(hub) == lines, "the hub has all")
    assert all("Sinew-Leaf-Time" in row["headers"] for row in rows(hub))
