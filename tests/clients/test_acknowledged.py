"""What publishers on the topics of a stream are told, while the store is away or full. tests/promises adds the faults."""

import http.client
import json
import shutil
import socket
import struct

import pytest

from mqtt_client import V3, V5
from nodes import HERE, PATIENCE, wait_until
from store_support import wait_for_voters

QUOTA_EXCEEDED = 0x97
UNSPECIFIED_ERROR = 0x80


def stored(node, stream="meters"):
    lines = node.sinew("sub", f"{stream}.>", "--from", "first", "--no-follow", "--json").stdout.splitlines()
    return [message for message in map(json.loads, lines) if "payload" in message]


def payloads(node, stream="meters"):
    return [message["payload"] for message in stored(node, stream)]


def post(node, path, body="x"):
    connection = http.client.HTTPConnection("127.0.0.1", node.port("http"), timeout=PATIENCE)
    connection.request("POST", f"/pub/{path}", body)
    with connection.getresponse() as response:
        connection.close()
        return response.status


def wait_until_saved(node, text):
    path = node.directory / "stored-topics.json"
    wait_until(lambda: path.exists() and text in path.read_text(), "the catalog is saved")


def store_and_edge(nodes, *flags):
    """The only replica, and a node without one that knows the stream."""
    store, edge = nodes.mesh(2)
    store.sinew("stream", "create", "meters", *flags)
    # The pattern alone may be saved first, and JetStream needs the stream's row.
    wait_until_saved(edge, '"topics":["meters.>"]')
    return store, edge


@pytest.fixture(params=["new log", "log of 0.1.1"])
def node(request, nodes):
    """An old log has just switched its format."""
    if request.param != "new log":
        shutil.copytree(HERE.parent / "store-format-1.1", nodes.home / "node0/store/0")
    node = nodes.node()
    if request.param != "new log":
        node.sinew("store", "recover", "--force")
    return node


@pytest.mark.parametrize("version", [V3, V5])
def test_a_node_that_starts_without_a_leader_delivers_at_once_and_acknowledges_later(nodes, mqtt, version):
    store, edge = store_and_edge(nodes)
    edge.stop()
    store.pause()
    edge.start()

    device = mqtt(edge, version)
    device.subscribe("meters/#")
    device.paho.publish("meters/1", "one", qos=1)
    assert device.payloads(1) == ["one"]
    assert post(edge, "meters.1?timeout=300ms", "two") == 504
    assert post(edge, "weather") == 200
    assert device.answers.empty()
    wait_until(lambda: b"writes have been failing" in check(edge), "the check says so")

    store.resume()
    assert device.answer()[1].value == 0
    assert post(edge, "meters.1", "three") == 200
    assert payloads(edge) == ["one", "two", "three"]


async def test_a_node_that_starts_without_a_leader_stores_no_jetstream_publish_without_its_id(nodes, jetstream):
    store, edge = store_and_edge(nodes)
    edge.stop()
    store.pause()
    edge.start()

    js = await jetstream(edge)
    with pytest.raises(TimeoutError):
        await js.publish("meters.1", b"one", headers={"Nats-Msg-Id": "1"}, timeout=0.3)

    store.resume()
    assert post(edge, "meters.1?timeout=30s", "two") == 200
    await js.publish("meters.1", b"one", headers={"Nats-Msg-Id": "1"})
    assert sorted(payloads(edge)) == ["one", "two"]


def check(node):
    return node.sinew("check", "--admin", node.ready["admin"], "--window", "100ms", check=False).stdout


def test_a_full_stream_refuses_or_holds_and_stops_no_other(node, mqtt):
    node.sinew("stream", "create", "meters", "--keep-count", 2, "--full", "refuse")
    node.sinew("stream", "create", "other")
    device = mqtt(node, V3)
    for payload in "ab":
        device.publish("meters/1", payload)
    for payload in "cde":
        device.paho.publish("meters/1", payload, qos=1)

    assert mqtt(node, V5).publish("meters/2") == QUOTA_EXCEEDED
    assert post(node, "meters.2") == 507
    assert node.sinew("pub", "meters.2", "x", "--level", "acked", check=False).returncode != 0
    assert post(node, "other.1") == 200
    assert device.answers.empty()
    assert b"3 rejected" in check(node)

    node.sinew("stream", "set", "meters", "--keep-count", 10)
    for _ in range(3):
        device.answer()
    assert payloads(node) == list("abcde")


def test_a_message_that_can_never_fit_is_counted_and_holds_up_nothing(nodes, mqtt):
    node = nodes.node()
    node.sinew("stream", "create", "meters", "--keep-bytes", "1KiB")
    device = mqtt(node, V3)
    for size in 2_000, 1_500_000:
        assert mqtt(node, V5).publish("meters/1", "x" * size) == UNSPECIFIED_ERROR
        device.publish("meters/1", "x" * size)
    assert post(node, "meters.1", "x" * 2_000) == 409

    device.publish("meters/1", "small")
    assert payloads(node) == ["small"]
    assert node.metric("sinew_not_stored_total") == 5


def test_an_id_that_was_refused_is_no_duplicate(node):
    node.sinew("stream", "create", "meters", "--keep-count", 1, "--full", "refuse")
    assert [post(node, f"meters.1?id={id}", id) for id in "aabb"] == [200, 200, 507, 507]

    node.sinew("stream", "set", "meters", "--keep-count", 10)
    assert [post(node, f"meters.1?id={id}", id) for id in "bb"] == [200, 200]
    assert payloads(node) == ["a", "b"]


def test_connections_share_a_writer_and_keep_their_identities(nodes):
    store, edge = store_and_edge(nodes)
    clients = 'sinew_stream_table_entries{table="clients"}'
    before = store.metric(clients)
    assert {post(edge, "meters.1") for _ in range(50)} == {200}

    assert store.metric(clients) == before + 1
    assert len({message["publisher"] for message in stored(store)}) == 50


def test_a_stream_counts_as_one_subscriber_beside_those_on_the_leader(nodes):
    store, edge = store_and_edge(nodes)
    with store.running("sub", "meters.>", "--policy", "block", "--settle") as subscriber:
        subscriber.stderr.readline()
        store.settle()
        for node in store, edge:
            report = json.loads(node.sinew("pub", "meters.1", "x", "--level", "acked", "--json").stdout)
            assert (report["matched"], report["delivered"]) == (2, 2)
    assert payloads(store) == ["x", "x"]


def test_a_repeated_message_of_qos_2_waits_for_the_first_and_is_stored_once(nodes, mqtt):
    store, edge = store_and_edge(nodes)
    watcher = mqtt(edge)
    watcher.subscribe("meters/#")
    device = mqtt(edge, V3, "device", clean=False)
    store.pause()
    device.paho.publish("meters/1", "once", qos=2)
    assert watcher.payloads(1) == ["once"]

    assert device.move(edge)
    assert post(edge, "meters.2?timeout=300ms", "later") == 504
    assert device.answers.empty()

    store.resume()
    device.answer()
    assert post(edge, "meters.2", "last") == 200
    assert payloads(edge) == ["once", "later", "last"]


def test_a_new_node_acknowledges_nothing_while_the_store_has_no_leader(nodes):
    first, *others = nodes.mesh(3)
    first.sinew("stream", "create", "meters", "--replicas", 3)
    wait_for_voters(first, *others)
    for node in others:
        node.process.kill()
    wait_until(lambda: first.metric("sinew_peers") == 0, "the others count as lost")

    new = nodes.node("--bootstrap", first.ready["mesh"][0])
    wait_until(lambda: new.metric("sinew_peers") == 1, "it has joined")
    published = new.sinew("pub", "meters.1", "x", "--level", "acked", check=False)
    assert published.returncode != 0 and new.metric("sinew_store_waiting_bytes") > 0


@pytest.mark.parametrize("end", ["kill", "stop"])
def test_a_new_node_learns_the_stored_topics_from_a_node_without_a_replica(nodes, mqtt, end):
    store = nodes.node()
    edge = nodes.node("--bootstrap", store.ready["mesh"][0], "--set", "store.replica=never")
    wait_until(lambda: store.metric("sinew_peers") == edge.metric("sinew_peers") == 1, "they have met")
    edge.settle()
    store.sinew("stream", "create", "first")
    # The store ends before the edge has asked it again.
    store.sinew("stream", "create", "meters")
    getattr(store, end)()
    wait_until(lambda: edge.metric("sinew_peers") == 0, "the store is gone")

    new = nodes.node("--bootstrap", edge.ready["mesh"][0])
    wait_until(lambda: new.metric("sinew_peers") == 1, "it has joined")
    device = mqtt(new, V3)
    device.paho.publish("meters/1", "mqtt", qos=1)
    assert post(new, "meters.1?timeout=300ms", "http") == 504
    assert post(edge, "meters.1?timeout=300ms", "edge") == 504
    assert post(new, "weather") == 200
    assert device.answers.empty()

    store.start("--bootstrap", edge.ready["mesh"][0])
    device.answer()
    wait_until(lambda: sorted(payloads(store)) == ["edge", "http", "mqtt"], "all are stored")


def test_a_stream_can_opt_out_and_in_again(nodes, mqtt):
    store, edge = store_and_edge(nodes, "--keep-count", 1, "--full", "refuse", "--no-ack")
    wait_until_saved(edge, '"meters.>":true')
    assert [post(edge, "meters.1") for _ in range(2)] == [200, 200]
    assert mqtt(edge, V3).publish("meters/1") == 0

    store.sinew("stream", "set", "meters", "--ack")
    assert post(edge, "meters.1") == 507


def test_opting_out_frees_the_devices_that_wait_for_room(nodes):
    node = nodes.node()
    node.sinew("stream", "create", "meters", "--keep-count", 1, "--full", "refuse")
    assert post(node, "meters.1") == 200
    with socket.create_connection(("127.0.0.1", node.port("mqtt")), PATIENCE) as device:
        device.sendall(b"\x10\x0c\0\4MQTT\4\2\0\0\0\0")
        assert device.recv(4) == b"\x20\2\0\0"
        device.sendall(b"\x32\x0c\0\x08meters/1\0\1")
        wait_until(lambda: "acknowledgements are held" in node.log.read_text(), "the device waits")

        node.sinew("stream", "set", "meters", "--no-ack")
        assert device.recv(4) == b"", "it is told to send again"


def test_at_the_bound_a_device_is_disconnected_without_an_acknowledgement(nodes):
    store, edge = nodes.mesh(2, "--set", "limits.queue_memory=32MiB")
    store.sinew("stream", "create", "meters")
    with socket.create_connection(("127.0.0.1", edge.port("mqtt")), PATIENCE) as device:
        device.sendall(b"\x10\x0c\0\4MQTT\4\2\0\0\0\0")
        assert device.recv(4) == b"\x20\2\0\0"
        wait_until_saved(edge, "meters.>")
        store.pause()

        try:
            for id in range(1, 1_200):
                device.sendall(b"\x32\x80\x80\1" + (b"\0\x08meters/1" + struct.pack("!H", id)).ljust(16_384, b"x"))
            assert device.recv(4) == b""
        except ConnectionError:
            pass
    assert edge.metric('sinew_not_stored_total{reason="queue_full"}') > 0
