"""Persistent MQTT sessions get from a stream what a crash or a full queue has taken."""

import json
import shutil
import subprocess
import time

import pytest

import realm_support
from mqtt_client import V3, V5
from nodes import HERE, SINEW, environment, sinew, wait_until

SMALL_QUEUE = "--set=mqtt.offline_messages=3"


def session(mqtt, node, id="device", version=V5, **options):
    return mqtt(node, version, id, clean=False, SessionExpiryInterval=600, **options)


def leave(mqtt, node, filter, id="device", qos=1, **options):
    before = node.metric("sinew_mqtt_offline_sessions")
    client = session(mqtt, node, id, **options)
    assert client.subscribe(filter, qos) == qos
    client.disconnect()
    wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") == before + 1, "the session is offline")


def publish(client, count):
    payloads = [str(number) for number in range(count)]
    for payload in payloads:
        assert client.publish("cmd/valve", payload) == 0
    return payloads


def notes(message):
    return dict(getattr(message.properties, "UserProperty", []))


def await_expiry(node):
    """Waits until the first message of the stream has expired."""
    first = json.loads(node.sinew("stream", "export", "cmd").stdout.splitlines()[0])
    date = int(dict(first["headers"])["mqtt-expires"])
    wait_until(lambda: time.time() * 1000 > date, "the message has expired")


def test_a_sleeping_device_gets_a_durable_message(nodes, mqtt):
    node = nodes.node()
    node.sinew("stream", "create", "cmd")
    leave(mqtt, node, "cmd/#", version=V3)
    node.sinew("pub", "cmd.valve", "open", "--level=durable")

    message = session(mqtt, node, version=V3).next()
    assert (message.payload, message.qos) == (b"open", 1)


def test_a_full_queue_is_filled_after_a_restart_without_what_has_expired(nodes, mqtt):
    node = nodes.node(SMALL_QUEUE)
    node.sinew("stream", "create", "cmd")
    leave(mqtt, node, "cmd/#")
    leave(mqtt, node, "cmd/#", "exact", qos=2)

    publisher = mqtt(node)
    publisher.publish("cmd/valve", "brief", MessageExpiryInterval=1)
    publisher.publish("cmd/valve", "lasting", MessageExpiryInterval=500, ContentType="text")
    payloads = publish(publisher, 20)
    node.stop()
    node.start()
    await_expiry(node)

    device = session(mqtt, node)
    first = device.next()
    assert (first.payload, first.qos, first.properties.ContentType, notes(first)) == (b"lasting", 1, "text", {})
    assert 300 < first.properties.MessageExpiryInterval <= 500
    assert device.payloads(20) == payloads
    wait_until(lambda: node.metric("sinew_mqtt_filled_messages_total") == 18, "they are counted")

    assert session(mqtt, node, "exact").payloads(21) == ["lasting", *payloads]


def test_a_replay_keeps_qos_2(nodes, mqtt):
    node = nodes.node(SMALL_QUEUE)
    node.sinew("stream", "create", "cmd")
    leave(mqtt, node, "cmd/#", qos=2)
    publisher = mqtt(node)
    publisher.publish("cmd/valve", "dropped", 2)
    payloads = publish(publisher, 5)

    device = session(mqtt, node)
    # Paho passes a message of QoS 2 on only after its PUBREL.
    messages = sorted((device.next() for _ in range(6)), key=lambda message: message.qos)
    assert [(message.payload.decode(), message.qos) for message in messages] == [*((payload, 1) for payload in payloads), ("dropped", 2)]
    assert not any(map(notes, messages))


@pytest.mark.parametrize("has_login", [False, True])
def test_a_replay_with_no_local_leaves_out_only_the_clients_own_messages(nodes, mqtt, has_login):
    node = realm_support.start(nodes, 4537, SMALL_QUEUE) if has_login else nodes.node(SMALL_QUEUE)
    shared = realm_support.Login(node, "site", "--everything") if has_login else None
    login = shared and shared.pair
    if has_login:
        assert shared.cli("stream create cmd").returncode == 0
    else:
        node.sinew("stream", "create", "cmd")

    bridge = session(mqtt, node, login=login, will={"topic": "cmd/state", "payload": "gone", "qos": 1})
    bridge.subscribe("cmd/#", noLocal=True)
    bridge.publish("cmd/valve", "own")
    witness = mqtt(node, login=login)
    witness.subscribe("cmd/state")
    bridge.crash()
    assert witness.payloads(1) == ["gone"]

    payloads = publish(witness, 10) + publish(session(mqtt, node, "neighbour", login=login), 10)
    node.stop()
    node.start()
    assert session(mqtt, node, login=login).payloads(20) == payloads


def test_no_local_misses_nothing_that_is_stored_right_after_an_old_log_has_switched(nodes, mqtt):
    shutil.copytree(HERE.parent / "store-imports", nodes.home / "node0/store/0")
    sinew(nodes.home, "realm", "new", "default", "--at", "127.0.0.1:4538", "--dir", nodes.home / "realm")
    node = nodes.node(f"--set=join_file={nodes.home}/realm/join", SMALL_QUEUE, listen=("quic://127.0.0.1:4538", "mqtt"))
    site, other = (realm_support.Login(node, name, "--everything") for name in ("site", "other"))
    assert site.cli("store recover --force").returncode == 0
    assert site.cli("stream create cmd").returncode == 0

    def miss_messages(bridge, login):
        bridge.disconnect()
        wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") == 1, "the session is offline")
        publisher = mqtt(node, login=login.pair)
        payloads = [f"{login.name} {number}" for number in range(10)]
        assert [publisher.publish("cmd/valve", payload) for payload in payloads] == [0] * 10

        bridge = session(mqtt, node, login=site.pair)
        got = []
        while got[-10:] != payloads:
            got += bridge.payloads(1)
        return bridge

    bridge = session(mqtt, node, login=site.pair)
    bridge.subscribe("cmd/#", noLocal=True)
    bridge = miss_messages(bridge, site)
    wait_until(lambda: node.metric("sinew_mqtt_open_gaps") == 0, "the replay has ended")
    miss_messages(bridge, other)


def test_a_crash_is_filled_from_the_subscription_on_and_ahead_of_newer_messages(nodes, mqtt):
    store = nodes.node(listen=())
    store.sinew("stream", "create", "cmd")
    store.sinew("pub", "cmd.valve", "before", "--level=durable")
    node = nodes.node("--bootstrap", store.ready["mesh"][0])
    catalog = node.directory / "stored-topics.json"
    wait_until(lambda: catalog.exists() and '"cmd"' in catalog.read_text(), "the node knows the stream")

    session(mqtt, node).subscribe("cmd/#")
    file = node.directory / "mqtt-sessions"
    wait_until(lambda: file.exists() and b"cmd/#" in file.read_bytes(), "the session is saved")
    node.kill()
    store.sinew("pub", "cmd.valve", "--lines", "--level=durable", input=b"on\noff\non\n")

    node.start()
    mqtt(node).publish("cmd/valve", "newer")
    assert session(mqtt, node).payloads(4) == ["on", "off", "on", "newer"]


def test_a_stalled_node_does_not_leave_a_device_on_an_old_command(nodes, mqtt):
    store = nodes.node()
    store.sinew("stream", "create", "cmd")
    stalled = nodes.node("--bootstrap", store.ready["mesh"][0])
    device, watcher = session(mqtt, store), mqtt(store)
    for client in device, watcher:
        client.subscribe("cmd/#")
    wait_until(lambda: stalled.metric("sinew_peers") == store.metric("sinew_peers") == 1, "the nodes have met")
    store.settle()

    command = [SINEW, "pub", "cmd.valve", "--lines", "--level=durable", "--timeout=25s", f"--server={stalled.url('tls')},{store.url('tls')}"]
    with subprocess.Popen(command, env=environment(nodes.home), stdin=subprocess.PIPE, bufsize=0) as publisher:
        publisher.stdin.write(b"first\n")
        assert device.payloads(1) == watcher.payloads(1) == ["first"]

        # The node passes the write on, and stalls before it gets the answer.
        store.pause()
        publisher.stdin.write(b"old\n")
        time.sleep(0.2)
        stalled.pause()
        store.resume()

        publisher.stdin.write(b"new\n")
        got = list(iter(lambda: device.next().payload, b"new"))
        stalled.resume()
    assert publisher.returncode == 0

    # On a slow machine, the node counts as failed in time, and the session gets them in order.
    if got != [b"old"]:
        assert device.payloads(2) == ["old", "new"]
    stalled.stop()
    assert [message.payload for message in watcher.received()] in ([b"new"], [b"old", b"new"])


def test_a_saved_position_of_version_1_opens(nodes, mqtt):
    """The file is from 2025. Its queue has dropped the first of four messages."""
    node = nodes.node()
    node.sinew("stream", "create", "cmd")
    payloads = publish(mqtt(node), 4)
    node.stop()

    shutil.copy(HERE / "data/mqtt-positions-v1", node.directory / "mqtt-sessions")
    node.start()
    assert session(mqtt, node, version=V3).payloads(4) == payloads


@pytest.mark.parametrize("file", ["mqtt-sessions-0.1.4", "mqtt-sessions-lineage"])
def test_saved_sessions_of_each_kind_open_with_all_their_messages(nodes, mqtt, file):
    node = nodes.node(SMALL_QUEUE)
    node.sinew("stream", "create", "cmd")
    node.stop()
    shutil.copy(HERE / "data" / file, node.directory / "mqtt-sessions")
    node.start()

    for id in "qos1", "qos2", "no-local", "shared":
        client = mqtt(node, V3, id, clean=False)
        assert client.session_present and sorted(client.payloads(3)) == ["exact", "not stored", "stored"], id


def test_a_shared_subscription_repeats_little_after_a_crash(nodes, mqtt):
    staying, crashing = nodes.mesh(2)
    staying.sinew("stream", "create", "cmd", "--replicas", "1")
    catalog = crashing.directory / "stored-topics.json"
    wait_until(lambda: catalog.exists() and '"cmd"' in catalog.read_text(), "the node knows the stream")
    members = [session(mqtt, staying, "a"), session(mqtt, crashing, "b")]
    for member in members:
        member.subscribe("$share/writers/cmd/#")
    crashing.settle()

    payloads = publish(mqtt(staying), 40)
    wait_until(lambda: staying.metric("sinew_mqtt_shared_acknowledgements") == 40, "the node knows what both have got")
    crashing.kill()
    staying.sinew("pub", "cmd.valve", "--lines", "--level=durable", input=b"x\ny\nz\n")

    got = [members[1].messages.get_nowait().payload.decode() for _ in range(members[1].messages.qsize())]
    while not {"x", "y", "z"} <= set(got):
        got += members[0].payloads(1)
    assert sorted(text for text in got if text.isdigit()) == sorted(payloads)


def test_a_shared_subscription_is_filled_once(nodes, mqtt):
    node = nodes.node(SMALL_QUEUE)
    node.sinew("stream", "create", "cmd")
    for id in "ab":
        leave(mqtt, node, "$share/writers/cmd/#", id)
    payloads = publish(mqtt(node), 40)

    members = [session(mqtt, node, id) for id in "ab"]
    wait_until(lambda: node.metric("sinew_mqtt_filled_messages_total") > 0, "the fill has begun")
    wait_until(lambda: sum(member.messages.qsize() for member in members) >= len(payloads), "the messages arrive")
    wait_until(lambda: node.metric("sinew_mqtt_open_gaps") == 0, "the gaps are filled")
    got = [message.payload.decode() for member in members for message in member.received()]
    assert sorted(got, key=int) == payloads


def test_a_fill_needs_the_right_to_read(nodes, mqtt):
    node = realm_support.start(nodes, 4537, SMALL_QUEUE)
    admin = realm_support.Login(node, "admin", "--everything")
    device = realm_support.Login(node, "device", "--subscribe 'cmd.>' --read cmd.valve")
    assert admin.cli("stream create cmd").returncode == 0
    leave(mqtt, node, "cmd/#", login=device.pair)

    publisher = mqtt(node, login=admin.pair)
    publisher.publish("cmd/secret", "only live")
    payloads = publish(publisher, 10)
    assert session(mqtt, node, login=device.pair).payloads(10) == payloads


def test_a_deny_of_jetstream_keeps_a_session_from_the_stream(nodes, mqtt):
    node = realm_support.start(nodes, 4537, SMALL_QUEUE)
    admin = realm_support.Login(node, "admin", "--everything")
    assert admin.cli("stream create cmd").returncode == 0

    denies = {"all": "$JS.>", "this": "$JS.API.STREAM.MSG.GET.cmd", "other": "$JS.API.STREAM.MSG.GET.orders"}
    logins = {name: realm_support.Login(node, name, f"--subscribe 'cmd.>' --deny 'publish={deny}'") for name, deny in denies.items()}
    for name, login in logins.items():
        leave(mqtt, node, "cmd/#", name, login=login.pair)

    payloads = publish(mqtt(node, login=admin.pair), 10)
    assert session(mqtt, node, "other", login=logins["other"].pair).payloads(10) == payloads
    for name in ("all", "this"):
        assert session(mqtt, node, name, login=logins[name].pair).payloads(3) == payloads[-3:]


def test_a_leaf_stores_an_expired_command_and_does_not_deliver_it(nodes, mqtt):
    hub = nodes.node()
    hub.sinew("stream", "create", "cmd")
    operator = mqtt(hub)
    operator.publish("cmd/gate", "brief", MessageExpiryInterval=1)
    operator.publish("cmd/gate", "lasting", MessageExpiryInterval=500)

    leaf = nodes.node()
    leave(mqtt, leaf, "cmd/#")
    leaf.stop()
    await_expiry(hub)

    identity = nodes.home / "site.id"
    sinew(nodes.home, "key", "new", "--identity", identity)
    leaf.start("--uplink", identity, "--hub", hub.url("tls"))
    device = session(mqtt, leaf)
    leaf.sinew("stream", "create", "cmd", "--from-hub")

    message = device.next()
    assert (message.payload, "mqtt-expires" in notes(message)) == (b"lasting", False)
    assert 300 < message.properties.MessageExpiryInterval <= 510
    assert len(leaf.sinew("stream", "export", "cmd").stdout.splitlines()) == 2


def test_every_node_knows_a_subscription_once_it_is_acknowledged(nodes, mqtt):
    here, there = nodes.mesh(2)
    device, publisher = session(mqtt, here), mqtt(there)

    for number in range(200):
        assert device.subscribe(f"cmd/{number}") == 1
        assert publisher.publish(f"cmd/{number}", str(number)) == 0
        assert device.payloads(1) == [str(number)]
