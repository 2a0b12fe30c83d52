"""Logins and permissions of MQTT clients."""

import json
import subprocess

import pytest

from mqtt_client import V3, V5
from nodes import Nodes, sinew, wait_until

NOT_AUTHORIZED = 0x87


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A node that enforces an access list. The realm's key names its address, so its port is fixed."""
    with Nodes(tmp_path_factory.mktemp("realm")) as nodes:
        sinew(nodes.home, "realm", "new", "home", "--at", "127.0.0.1:4481", "--dir", nodes.home / "realm")
        yield nodes.node(f"--set=join_file={nodes.home}/realm/join", listen=("quic://127.0.0.1:4481", "mqtt"))


def operate(node, *arguments):
    return json.loads(sinew(node.home, *arguments, "--json", "--yes").stdout)


def user(node, name, *permissions):
    return name, operate(node, "grant", name, "--secret", *permissions)["secret"]


@pytest.fixture(scope="module")
def admin(node):
    return user(node, "admin", "--everything")


def test_users_of_mosquitto_keep_their_passwords(node, mqtt, tmp_path):
    subprocess.run(["mosquitto_passwd", "-c", "-b", tmp_path / "passwd", "hall@home", "grün 1"], check=True)
    operate(node, "grant", "--import", tmp_path / "passwd", "--everything", "--plain")
    for version in V3, V5:
        assert mqtt(node, version, login=("hall@home", "grün 1")).reason == 0
        for wrong in None, ("hall@home", "grün 2"), ("nobody", "grün 1"):
            assert mqtt(node, version, login=wrong).reason == NOT_AUTHORIZED


@pytest.mark.parametrize("version, suback, puback", [(V3, 0x80, 0), (V5, NOT_AUTHORIZED, NOT_AUTHORIZED)])
def test_permissions_cover_messages_filters_wills_and_retained_values(node, mqtt, admin, name, version, suback, puback):
    login = user(node, name, "--publish", f"{name}.own", "--subscribe", f"{name}.>", "--deny", f"subscribe={name}.secret")
    other, client = mqtt(node, login=admin), mqtt(node, version, login=login)
    for topic in name, f"{name}/secret":
        other.publish(topic, "hidden", retain=True)
    assert [client.subscribe(filter) for filter in ("other/#", "$share/g/#", "$every/1s/other", f"{name}/secret", f"{name}/#")] == [suback] * 4 + [1]
    assert client.publish(f"{name}/foreign", "refused") == puback
    client.publish(f"{name}/own", "allowed")
    assert client.payloads(1) == ["allowed"]
    assert mqtt(node, version, login=login, will={"topic": f"{name}/foreign"}).reason == NOT_AUTHORIZED


@pytest.mark.parametrize("version", [V3, V5])
def test_a_filter_wider_than_the_permissions_gets_the_allowed_topics(node, mqtt, admin, name, version):
    login = user(node, name, "--subscribe", f"{name}.>", "--deny", f"subscribe={name}.secret")
    other, client = mqtt(node, login=admin), mqtt(node, version, login=login, will={"topic": "$SYS/broker/connection/edge/state"})
    topics = [f"other/{name}", name, f"{name}/secret", f"{name}/open"]
    for topic in topics:
        other.publish(topic, "retained", retain=True)
    assert [client.subscribe(filter) for filter in ("$SYS/#", "#")] == [1, 1]
    for topic in topics:
        other.publish(topic, "live")
    received = [client.next() for _ in range(2)]
    assert [(message.topic, message.payload) for message in received] == [(f"{name}/open", b"retained"), (f"{name}/open", b"live")]


def test_a_client_identifier_belongs_to_its_login(node, mqtt, admin, name):
    first = mqtt(node, V3, name, clean=False, login=admin)
    assert not mqtt(node, V3, name, clean=False, login=user(node, name, "--everything")).session_present
    assert first.publish(name) == 0


def test_a_session_keeps_a_subscription_that_loses_its_permission(node, mqtt, admin, name):
    login = user(node, name, "--subscribe", f"{name}.>")
    options = {"id": name, "clean": False, "SessionExpiryInterval": 60, "login": login}
    device, clean, publisher = mqtt(node, **options), mqtt(node, login=login), mqtt(node, login=admin)
    for client, topic in (device, "lost"), (device, "kept"), (clean, "lost"):
        client.subscribe(f"{name}/{topic}")

    operate(node, "grant", name, "--subscribe", f"{name}.kept")
    assert clean.closed() == NOT_AUTHORIZED
    for topic in "lost", "kept":
        publisher.publish(f"{name}/{topic}", topic)
    assert device.payloads(1) == ["kept"]

    operate(node, "grant", name, "--subscribe", f"{name}.>")
    wait_until(lambda: publisher.publish(f"{name}/lost", "again") == 0 and device.messages.qsize(), "the subscription goes on")
    again = device.next()
    assert again.payload == b"again"
    assert ("Sinew-Gap", "unknown") in again.properties.UserProperty
    # Without an expiry interval, this client leaves no offline session behind for the next test to count.
    assert mqtt(node, **options | {"SessionExpiryInterval": 0}).session_present


def test_revoking_removes_connections_sessions_wills_and_retained_values(node, mqtt, admin, name):
    login = user(node, name, "--everything")
    before = node.metric("sinew_mqtt_offline_sessions")
    mqtt(node, V3, "offline", clean=False, login=login).disconnect()
    wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") > before, "the session is offline")
    offline = node.metric("sinew_mqtt_offline_sessions")
    client = mqtt(node, login=login, will={"topic": f"{name}/will", "payload": "x", "retain": True})
    client.publish(f"{name}/value", "x", retain=True)
    operate(node, "revoke", name)
    assert client.closed() == NOT_AUTHORIZED
    wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") < offline, "the offline session has ended")
    reader = mqtt(node, login=admin)
    reader.subscribe(f"{name}/#")
    assert reader.received() == []


def test_sessions_and_wills_outlast_the_changeover_to_a_list(mqtt, tmp_path):
    with Nodes(tmp_path) as nodes:
        node = nodes.node(listen=("quic://127.0.0.1:4482", "mqtt"))
        dash, other = ("dash", "old password"), ("other", "another")
        offline = mqtt(node, V3, "kept", clean=False, login=dash)
        offline.subscribe("jobs/+")
        offline.disconnect()
        mqtt(node, V3, "willing", login=dash, will={"topic": "status/willing"}).publish("jobs/a", "before")

        invite = operate(node, "realm", "new", "default", "--open", "--no-wait", "--at", "127.0.0.1:4482")["invite"]
        operate(node, "realm", "join", invite, "--data-dir", node.directory)
        wait_until(lambda: sinew(node.home, "realm", check=False).returncode == 0, "the node has the list")
        (tmp_path / "passwd").touch()
        for login in dash, other:
            subprocess.run(["mosquitto_passwd", "-b", tmp_path / "passwd", *login], check=True)
        operate(node, "grant", "--import", tmp_path / "passwd", "--publish", "jobs.>", "--subscribe", "jobs.>", "--plain")
        wait_until(lambda: b'"status.willing"' in sinew(node.home, "acl", "denied").stdout, "the will's topic is suggested")
        operate(node, "realm", "close")

        stranger = mqtt(node, V3, "kept", clean=False, login=other)
        assert not stranger.session_present
        stranger.publish("jobs/a", "after")
        returned = mqtt(node, V3, "kept", clean=False, login=dash)
        assert returned.session_present and returned.payloads(2) == ["before", "after"]


@pytest.mark.parametrize("is_denied", [True, False])
def test_a_resumed_session_gets_only_what_the_list_allows_now(node, mqtt, admin, name, is_denied):
    options = {"id": name, "clean": False, "login": user(node, name, "--subscribe", f"{name}.>")}
    publisher = mqtt(node, login=admin)
    client = mqtt(node, V3, **options)
    client.paho.manual_ack_set(True)
    client.subscribe(f"{name}/+")
    publisher.publish(f"{name}/pay.roll", "unacknowledged")
    client.next()
    client.disconnect()
    publisher.publish(f"{name}/pay.roll", "stored")
    publisher.publish(f"{name}/a%2Fb", "allowed")

    rights = (f"{name}.>", "--deny", f"subscribe={name}.pay//roll") if is_denied else (f"{name}.a%2Fb",)
    operate(node, "grant", name, "--subscribe", *rights)
    assert mqtt(node, V3, **options).payloads(1) == ["allowed"]


def test_the_login_with_most_offline_sessions_loses_one_at_the_limit(nodes, mqtt):
    sinew(nodes.home, "realm", "new", "home", "--at", "127.0.0.1:4483", "--dir", nodes.home / "realm")
    node = nodes.node(f"--set=join_file={nodes.home}/realm/join", "--set=limits.max_clients=10", listen=("quic://127.0.0.1:4483", "mqtt"))
    modest = user(node, "modest", "--everything")
    greedy = user(node, "greedy", "--everything")

    mqtt(node, V3, "valve", clean=False, login=modest).disconnect()
    for number in range(12):
        mqtt(node, V3, f"run-{number}", clean=False, login=greedy).disconnect()
    wait_until(lambda: node.metric("sinew_mqtt_sessions_evicted_total") == 3, "three sessions are ended")
    assert mqtt(node, V3, "valve", clean=False, login=modest).session_present


def test_a_replaced_password_keeps_the_queued_messages(node, mqtt, admin, name):
    rights = ("--subscribe", f"{name}.jobs")
    old = user(node, name, *rights)
    device = mqtt(node, V3, name, clean=False, login=old)
    device.subscribe(f"{name}/jobs")
    device.disconnect()
    mqtt(node, login=admin).publish(f"{name}/jobs", "while away")

    new = user(node, name, *rights)
    assert mqtt(node, login=old).reason == NOT_AUTHORIZED
    assert mqtt(node, V3, name, clean=False, login=new).payloads(1) == ["while away"]


def test_a_rotated_password_keeps_sessions_and_retained_values(node, mqtt, admin, name):
    old = user(node, name, "--publish", f"{name}.>", "--subscribe", f"{name}.jobs")
    away, connected = (mqtt(node, V3, id, clean=False, login=old) for id in ("away", "connected"))
    for device in away, connected:
        device.subscribe(f"{name}/jobs")
    away.publish(f"{name}/value", "kept", retain=True)
    away.disconnect()

    new = name, operate(node, "rotate", name)["secret"]
    assert [mqtt(node, login=login).reason for login in (old, new)] == [0, 0]
    operate(node, "rotate", name, "--finish")
    connected.closed()
    assert mqtt(node, login=old).reason == NOT_AUTHORIZED

    other = mqtt(node, login=admin)
    other.publish(f"{name}/jobs", "while away")
    for id in "away", "connected":
        device = mqtt(node, V3, id, clean=False, login=new)
        assert device.session_present
        assert device.payloads(1) == ["while away"]

    other.subscribe(f"{name}/value")
    assert other.payloads(1) == ["kept"]
    operate(node, "revoke", name)
    reader = mqtt(node, login=admin)
    reader.subscribe(f"{name}/value")
    assert reader.received() == []
