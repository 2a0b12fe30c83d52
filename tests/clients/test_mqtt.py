"""Messages between paho-mqtt and mosquitto's clients, on a mesh of three nodes."""

import contextlib
import json
import select
import shutil
import socket
import subprocess
import types

import pytest

from mqtt_client import V3, V5
from nodes import PATIENCE, wait_until


@pytest.mark.parametrize("version", [V3, V5])
def test_a_message_arrives_with_the_lower_qos(mesh, mqtt, name, version):
    subscribers = [mqtt(node, version) for node in mesh]
    for qos, subscriber in enumerate(subscribers):
        assert subscriber.subscribe(f"{name}/+", qos) == qos
        mesh[qos].settle()
    publisher = mqtt(mesh[0], version)
    for qos in range(3):
        publisher.publish(f"{name}/Living Room v1.0", qos, qos)
        for granted, subscriber in enumerate(subscribers):
            message = subscriber.next()
            assert (message.topic, int(message.payload), message.qos) == (f"{name}/Living Room v1.0", qos, min(qos, granted))


def test_overlapping_filters_get_one_copy(mesh, mqtt, name):
    client = mqtt(mesh[0])
    client.subscribe(f"{name}/a/#", 0, id=7)
    client.subscribe(f"{name}/+", 2, id=8)
    client.publish(f"{name}/a", qos=2)
    [message] = client.received()
    assert (message.qos, sorted(message.properties.SubscriptionIdentifier)) == (2, [7, 8])
    client.unsubscribe(f"{name}/a/#")
    client.subscribe(f"{name}/+", noLocal=True)
    client.publish(f"{name}/a")
    assert client.received() == []


def test_a_shared_subscription_spreads_messages_over_nodes(mesh, mqtt, name):
    members = [mqtt(node) for node in mesh[1:]]
    for member, node in zip(members, mesh[1:]):
        member.subscribe(f"$share/workers/{name}/#")
        node.settle()
    publisher = mqtt(mesh[0])
    for number in range(60):
        publisher.publish(f"{name}/job", number)
    first, second = ([int(message.payload) for message in member.received()] for member in members)
    assert first and second and sorted(first + second) == list(range(60))


def test_each_filter_of_a_share_name_is_a_shared_subscription_of_its_own(mesh, mqtt, name):
    long = "x" * 200
    groups = {filter: [mqtt(node) for node in mesh[1:]] for filter in ("#", f"{long}/+", f"{long}/1")}
    for filter, members in groups.items():
        for member in members:
            member.subscribe(f"$share/g/{name}/{filter}")
    for node in mesh[1:]:
        node.settle()
    publisher = mqtt(mesh[1])
    for number in range(20):
        publisher.publish(f"{name}/{long}/1", number)
    for members in groups.values():
        first, second = ([int(message.payload) for message in member.received()] for member in members)
        assert first and second and sorted(first + second) == list(range(20))


def test_a_shared_subscription_joins_the_queue_group_of_its_name(mesh, mqtt, name):
    member, publisher = mqtt(mesh[1]), mqtt(mesh[0])
    member.subscribe(f"$share/g/{name}/#")
    mesh[1].settle()
    with mesh[2].running("sub", f"{name}.*", "--queue", "g") as worker:
        while not select.select([worker.stdout], [], [], 0.05)[0]:
            publisher.publish(f"{name}/job", "probe")
        member.received()
        for _ in range(20):
            publisher.publish(f"{name}/job", "work")
        assert len(member.received()) == 10


def test_every_delivers_the_first_and_the_newest_message(mesh, mqtt, name):
    client = mqtt(mesh[0])
    client.subscribe(f"$every/1s/{name}/#")
    client.publish(f"{name}/level", 0, qos=0)
    assert client.payloads(1) == ["0"]
    for number in range(1, 50):
        client.publish(f"{name}/level", number, qos=0)
    before_the_last = list(iter(lambda: client.next().payload, b"49"))
    assert len(before_the_last) < 9


def test_refusals_keep_the_connection(mesh, mqtt, name):
    client = mqtt(mesh[0])
    assert [client.subscribe(filter) for filter in ("$SYS/brokers/#", "$mqtt/#", "$every/often/a")] == [1, 0x87, 0x8F]
    assert [client.publish(topic) for topic in ("$mqtt/claim", "$retained/store", "a/" * 40, "a\nb")] == [0x87, 0x87, 0x90, 0x90]
    assert client.publish(name, UserProperty=("long", "x" * 40_000)) == 0x97
    assert client.publish(name) == 0


def test_topics_with_a_dollar_cross_nodes_and_match_no_leading_wildcard(nodes, mqtt):
    first, second = nodes.mesh(2)
    topics = ["$aws/things/x/shadow/update", "$SYS/broker/connection/edge/state"]
    publisher, named, wide = mqtt(first), mqtt(second), mqtt(second)
    assert publisher.publish("$aws/kept", "1", retain=True) == 0
    for filter in "$aws/#", "$SYS/broker/connection/#":
        named.subscribe(filter)
    assert named.next().topic == "$aws/kept"
    for filter in "#", "+/things/#":
        wide.subscribe(filter)
    second.settle()
    assert [publisher.publish(topic) for topic in (*topics, "$SYS/broker/uptime", "plain")] == [0, 0, 0x87, 0]
    assert [named.next().topic for _ in topics] == topics
    assert wide.next().topic == "plain"


def test_sys_has_the_statistics_at_once_and_then_repeatedly(nodes, mqtt):
    node = nodes.node()
    health_check = ["mosquitto_sub", "-h", "127.0.0.1", "-p", str(node.port("mqtt")), "-t", "$SYS/#", "-C", "1", "-v"]
    assert subprocess.run(health_check, capture_output=True, timeout=PATIENCE).stdout.startswith(b"$SYS/broker/version sinew")
    client = mqtt(node)
    client.subscribe("$SYS/broker/uptime")
    first, second = client.next(), client.next()
    assert (first.retain, second.retain) == (True, False)
    assert int(first.payload.removesuffix(b" seconds")) < int(second.payload.removesuffix(b" seconds"))


def test_mqtt_3_1_is_accepted(mesh, mqtt, name):
    def run(program, *arguments):
        command = [program, "-h", "127.0.0.1", "-p", str(mesh[0].port("mqtt")), "-V", "mqttv31", "-q", "2", "-t", name, *arguments]
        return subprocess.run(command, capture_output=True, timeout=PATIENCE, check=True).stdout

    run("mosquitto_pub", "-r", "-m", "old")
    assert run("mosquitto_sub", "-C", "1") == b"old\n"


def test_a_client_can_subscribe_to_thousands_of_topics(nodes, mqtt):
    client = mqtt(nodes.node(), V3)
    client.paho.subscribe([(f"sensor/{number}/state", 0) for number in range(13_000)])
    assert [code.value for code in client.answer()[1]] == [0] * 13_000
    client.publish("sensor/12999/state", "on")
    assert client.payloads(1) == ["on"]


def test_refusals_that_mqtt_3_cannot_explain_are_logged(nodes, mqtt):
    node = nodes.node("--set", "limits.max_subscriptions_per_client=1")
    client = mqtt(node, V3, "hall")
    assert [client.subscribe(filter) for filter in "ab"] == [1, 0x80]
    client.publish("$mqtt/claim")
    for words in ("subscription refused", "max_subscriptions_per_client", "hall"), ("message refused", "$mqtt.claim", "hall"):
        wait_until(lambda: any(all(word in line for word in words) for line in node.log.read_text().splitlines()), f"{words} is logged")


def test_slow_clients_get_more_time_while_they_are_few(nodes):
    node = nodes.node("--set", "limits.handshake_timeout=2s", "--set", "limits.max_pending_handshakes=4")
    # One address has 32 places for slow clients.
    sockets = [socket.create_connection(("127.0.0.1", node.port("mqtt")), PATIENCE) for _ in range(40)]
    wait_until(lambda: node.metric('sinew_limit_refused_total{limit="handshake_timeout"}') == 8, "the surplus is closed")
    accepted = 0
    for number, slow in enumerate(sockets):
        with slow, contextlib.suppress(ConnectionError):
            slow.sendall(b"\x10\x0e\0\x04MQTT\x04\x02\0\0\0\x02%02d" % number)
            accepted += slow.recv(4) == b"\x20\x02\0\0"
    assert accepted == 32


def test_an_offline_session_stores_a_thousand_large_messages(nodes, mqtt):
    node = nodes.node()
    client, publisher = mqtt(node, V3, "away", clean=False), mqtt(node)
    client.subscribe("t")
    client.disconnect()
    wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") == 1, "the session is offline")
    payloads = [f"{number:10000}" for number in range(1_000)]
    for payload in payloads:
        publisher.publish("t", payload)
    assert mqtt(node, V3, "away", clean=False).payloads(1_000) == payloads


def test_suback_reasons_can_be_turned_off(nodes, mqtt):
    client = mqtt(nodes.node("--set", "mqtt.suback_reasons=false"))
    assert [client.subscribe(filter) for filter in ("a", "$mqtt/#", "$every/often/a")] == [1, 0x80, 0x80]


def test_an_acked_publish_is_confirmed_by_the_puback(mesh, mqtt, name):
    client = mqtt(mesh[2])
    client.subscribe(name)
    mesh[2].settle()
    assert json.loads(mesh[0].sinew("pub", name, "x", "--level", "acked", "--json").stdout)["delivered"] == 1
    assert client.next().qos == 1


def test_a_request_reaches_a_service(mesh, mqtt, name):
    client = mqtt(mesh[0])
    client.subscribe(f"{name}/replies")
    with mesh[1].running("serve", f"{name}.echo", "--echo"):
        wait_until(lambda: mesh[0].sinew("call", f"{name}.echo", "x", check=False).returncode == 0, "the service is known")
        client.publish(f"{name}/echo", "hello", ResponseTopic=f"{name}/replies", CorrelationData=b"\0\1")
        reply = client.next()
    assert (reply.payload, reply.properties.CorrelationData) == (b"hello", b"\0\1")


def test_a_request_outlives_its_connection(mesh, name, tmp_path):
    done = tmp_path / "done"
    with mesh[1].running("serve", f"{name}.slow", "--exec", f"sleep 0.1; echo $(cat) >> {done}"):
        wait_until(lambda: mesh[0].sinew("call", f"{name}.slow", "first", check=False).returncode == 0, "the service is known")
        for number in range(10):
            subprocess.run(["mosquitto_pub", "-h", "127.0.0.1", "-p", str(mesh[0].port("mqtt")), "-V", "5", "-q", "1", "-t", f"{name}/slow",
                            "-m", str(number), "-D", "publish", "response-topic", f"{name}/replies"], check=True)
        wait_until(lambda: set("0123456789") <= set(done.read_text().split()), "each request is executed")


def test_a_reply_returns_from_another_node(mesh, mqtt, name):
    asker, responder = mqtt(mesh[0]), mqtt(mesh[2])
    responder.subscribe(name)
    mesh[2].settle()
    asker.subscribe(f"/{name}/replies")
    asker.publish(name, ResponseTopic=f"/{name}/replies")
    responder.publish(responder.next().properties.ResponseTopic)
    assert asker.next().topic == f"/{name}/replies"


@pytest.mark.parametrize("version", ["311", "5"])
def test_mosquitto_pub_and_sub(mesh, name, version):
    def command(program, node, *arguments):
        return [program, "-h", "127.0.0.1", "-p", str(node.port("mqtt")), "-V", version, "-q", "2", "-t", name, *arguments]

    lines = "".join(f"{number}\n" for number in range(300)).encode()
    subprocess.run(command("mosquitto_pub", mesh[0], "-r", "-m", "retained"), check=True)
    with subprocess.Popen(command("mosquitto_sub", mesh[2], "-C", "301", "-W", str(PATIENCE)), stdout=subprocess.PIPE) as subscriber:
        assert subscriber.stdout.readline() == b"retained\n"
        mesh[2].settle()
        subprocess.run(command("mosquitto_pub", mesh[1], "-l"), input=lines, check=True)
        assert subscriber.stdout.read() == lines


@pytest.mark.parametrize("runtime", ["node", "chromium"])
def test_mqtt_js(mesh, name, runtime):
    urls = [node.url("mqtt") if runtime == "node" else node.url("http").replace("http", "ws") + "/mqtt" for node in mesh[::2]]
    done = subprocess.run(["node", "mqtt.js", runtime, name, *urls], capture_output=True, text=True, timeout=4 * PATIENCE)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == {"4": list(range(2000)), "5": list(range(2000))}


def test_tls_and_secure_websocket(nodes, mqtt, certificate):
    node = nodes.node("--set", f"tls.certificate={certificate[0]}", "--set", f"tls.key={certificate[1]}", listen=("mqtts", "https"))
    subscriber = mqtt(node, scheme="https", ca=certificate[0])
    subscriber.subscribe("large")
    mqtt(node, scheme="mqtts", ca=certificate[0]).publish("large", b"x" * 2**20)
    assert subscriber.next().payload == b"x" * 2**20


def test_a_mosquitto_bridge_carries_messages_both_ways_without_a_loop(mesh, mqtt, name, tmp_path):
    bridge = ["connection sinew", f"address 127.0.0.1:{mesh[0].port('mqtt')}", f"topic {name}/data both 1", f"notification_topic {name}/up"]
    (tmp_path / "conf").write_text("\n".join(["listener 1884 127.0.0.1", "allow_anonymous true", *bridge, ""]))
    here = mqtt(mesh[0])
    here.subscribe(f"{name}/up")
    with subprocess.Popen([shutil.which("mosquitto") or "/usr/sbin/mosquitto", "-c", tmp_path / "conf"]) as mosquitto:
        try:
            assert here.payloads(1) == ["1"]
            there = mqtt(types.SimpleNamespace(port=lambda _: 1884))
            for client in here, there:
                client.subscribe(f"{name}/data")
            for number, sender in enumerate([there, here, there, here]):
                sender.publish(f"{name}/data", number)
                assert here.payloads(1) == there.payloads(1) == [str(number)]
        finally:
            mosquitto.kill()
