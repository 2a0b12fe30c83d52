"""Nodes as operators run them: behind a load balancer, with invites that expire, and seen through the views."""

import json
import re
import socket
import ssl
import time
import urllib.request

import pytest

from nodes import PATIENCE, sinew, wait_until

FAILED = "sinew_handshakes_failed_total"
BALANCER = "127.0.0.2"
HEADER = b"PROXY TCP4 192.0.2.7 192.0.2.1 5000 80\r\n"
HELLO = {"nats": b"CONNECT {}\r\nPING\r\n", "mqtt": b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x00\x00\x01a"}


def connect(node, scheme, data, source=BALANCER):
    connection = socket.create_connection(("127.0.0.1", node.port(scheme)), PATIENCE, (source, 0))
    connection.sendall(data)
    return connection


def say_and_leave(*arguments):
    """Returns once the node has closed the connection too."""
    with connect(*arguments) as connection:
        connection.shutdown(socket.SHUT_WR)
        try:
            while connection.recv(4096):
                pass
        except ConnectionResetError:
            pass


def joined(nodes, *arguments):
    """A node of a new realm, whose key names the node's address."""
    sinew(nodes.home, "realm", "new", "home", "--at", "127.0.0.1:4497", "--dir", nodes.home / "realm")
    return nodes.node(f"--set=join_file={nodes.home}/realm/join", *arguments, listen=("quic://127.0.0.1:4497", "http"))


def grant(nodes, name):
    sinew(nodes.home, "grant", name, "--everything", cwd=nodes.home)
    return nodes.home / f"{name}.id"


@pytest.fixture
def balanced(nodes, certificate):
    settings = f"proxy.from={BALANCER}", f"tls.certificate={certificate[0]}", f"tls.key={certificate[1]}"
    return nodes.node(*(f"--set={setting}" for setting in settings), listen=("nats", "mqtt", "mqtts", "http"))


def test_a_health_check_is_no_failed_handshake(balanced):
    for scheme in "tls", "nats", "mqtt", "mqtts", "http":
        for data, source in (b"", "127.0.0.1"), (b"", BALANCER), (HEADER, BALANCER):
            say_and_leave(balanced, scheme, data, source)
    assert balanced.metric(FAILED) == 0


@pytest.mark.parametrize("scheme", ["tls", "nats", "mqtt", "mqtts"])
def test_only_a_balancer_sends_a_header_and_it_must(balanced, scheme):
    for count, (data, source) in enumerate([(HEADER, "127.0.0.1"), (HELLO["nats"], BALANCER)], 1):
        with connect(balanced, scheme, data, source):
            wait_until(lambda count=count: balanced.metric(FAILED) == count, "the handshake has failed")


@pytest.mark.parametrize("scheme", ["nats", "mqtt", "mqtts"])
def test_a_client_behind_a_balancer_has_its_own_address(balanced, certificate, scheme):
    connection = connect(balanced, scheme, HEADER)
    if scheme == "mqtts":
        connection = ssl.create_default_context(cafile=certificate[0]).wrap_socket(connection, server_hostname="localhost")
    with connection:
        connection.sendall(HELLO[scheme.replace("mqtts", "mqtt")])
        wait_until(lambda: "192.0.2.7:5000" in balanced.admin("/api/v1/clients"), "the client is listed")


def test_a_balancer_cannot_name_this_host(nodes):
    node = joined(nodes, f"--set=proxy.from={BALANCER}")
    sinew(nodes.home, "role", "local", "--publish", "a", "--yes")
    request = b"POST /pub/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n"
    for header, source, status in [
        (b"", "127.0.0.1", b"200"),
        (b"PROXY TCP4 127.0.0.1 127.0.0.1 5000 80\r\n", BALANCER, b"401"),
        (b"PROXY UNKNOWN\r\n", BALANCER, b"401"),
    ]:
        with connect(node, "http", header + request, source) as connection:
            assert connection.recv(4096).split()[1] == status


def test_a_request_that_a_service_answers_is_not_unheard(nodes):
    node = nodes.node()
    with node.running("serve", "text.echo"):
        wait_until(lambda: node.sinew("call", "text.echo", "x", check=False).returncode == 0, "the service is up")
        with urllib.request.urlopen(node.url("http") + "/req/text.echo", b"hi", PATIENCE) as reply:
            assert reply.read() == b"hi"
        assert not any(row["unheard"] for row in node.api("topics"))
        assert b"text.echo" not in node.sinew("topics", "--unheard").stdout


def test_top_shows_what_nobody_heard_on_another_node(nodes):
    first, second = nodes.mesh(2)
    second.sinew("pub", "nobody.hears", "x", "--count", "7")
    row = re.compile(rb"nobody\.hears .* 7$", re.MULTILINE)
    wait_until(lambda: row.search(first.sinew("top", "--once").stdout), "top counts them")


def test_an_identity_file_names_the_node_of_every_view(nodes):
    joined(nodes)
    identity = grant(nodes, "boss")
    for view in ["top", "--once"], ["peers"], ["clients"], ["topics"]:
        sinew(nodes.home, *view, "--identity", identity)


def test_clients_refuse_a_node_whose_invite_has_expired_until_it_is_confirmed(nodes):
    first = joined(nodes)
    identity = grant(nodes, "app")
    invite = json.loads(sinew(nodes.home, "invite", "short", "--for", "10s", "--json").stdout)["invite"]
    expiry = time.monotonic() + 10
    sinew(nodes.home, "realm", "join", invite, "--data-dir", nodes.home / "node1")
    second = nodes.node("--bootstrap", first.ready["mesh"][0])
    wait_until(lambda: first.metric("sinew_peers") == 1, "it has joined")
    wait_until(lambda: time.monotonic() > expiry, "the invite has expired")
    assert b"sinew realm confirm" in second.sinew("pub", "a", "1", "--identity", identity, check=False).stderr
    sinew(nodes.home, "realm", "confirm")
    second.sinew("pub", "a", "1", "--identity", identity)
