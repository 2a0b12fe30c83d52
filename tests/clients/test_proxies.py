"""Real reverse proxies on the node's host, and a client in another network namespace, which must never count as local."""

import contextlib
import json
import os
import socket
import subprocess
from collections.abc import Callable, Iterator

import pytest

from hosts import bridged, ip
from nodes import PATIENCE, Node, Nodes, environment, sinew, wait_until
from realm_support import Login, start

HOST = "10.9.0.100"
PORT = 8080
SETTING = "proxy.trust_loopback"
WEBSOCKET = ["-HConnection: upgrade", "-HUpgrade: websocket", "-HSec-WebSocket-Version: 13", f"-HSec-WebSocket-Key: {'A' * 22}=="]

NGINX = """
daemon off; master_process off; user root; pid nginx.pid; events {}
http {
    access_log off;
    client_body_temp_path a; proxy_temp_path b; fastcgi_temp_path c; uwsgi_temp_path d; scgi_temp_path e;
    server { listen ADDRESS; location / { proxy_pass http://UPSTREAM; OPTIONS } }
}
"""
CADDY = """
{
    admin off
    auto_https off
}
http://ADDRESS {
    reverse_proxy UPSTREAM
}
"""
HAPROXY = """
listen sinew
    bind ADDRESS
    timeout connect 60s
    timeout client 60s
    timeout server 60s
    OPTIONS
    server node UPSTREAM
"""
COMMANDS = {
    NGINX: ["/usr/sbin/nginx", "-p", ".", "-e", "stderr", "-c"],
    CADDY: ["caddy", "run", "--adapter", "caddyfile", "--config"],
    HAPROXY: ["/usr/sbin/haproxy", "-db", "-f"],
}
WITH_HEADER = {
    "Caddy": (CADDY, ""),
    "HAProxy": (HAPROXY, "mode http\n    option forwardfor"),
    "nginx": (NGINX, "proxy_set_header X-Real-IP $remote_addr;"),
    "nginx behind a tunnel": (NGINX, "proxy_set_header Sinew-Client-Address 127.0.0.1;"),
}
WITHOUT_HEADER = {"nginx": (NGINX, ""), "HAProxy": (HAPROXY, "mode tcp")}

Stranger = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def stranger(nodes: Nodes) -> Iterator[Stranger]:
    """Runs a command on another host. The test's own host has the address `HOST`."""
    holding = ["unshare", "--net", "sh", "-c", "echo; cat"]
    with bridged(), subprocess.Popen(holding, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        holder.stdout.readline()
        inside = ["nsenter", "--net", "--target", str(holder.pid)]
        ip(f"link add far type veth peer name eth0 netns {holder.pid}\nlink set far master lan up")
        ip("link set lo up\naddr add 10.9.0.7/24 dev eth0\nlink set eth0 up", *inside)

        def run(*command: object) -> subprocess.CompletedProcess[str]:
            line = [*inside, *map(str, command)]
            return subprocess.run(line, env=environment(nodes.home), capture_output=True, text=True, timeout=PATIENCE)

        yield run


def is_listening() -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, PORT)) == 0


@contextlib.contextmanager
def proxy(node: Node, template: str, options: str, port: int) -> Iterator[None]:
    """Serves this port of the node at `HOST:PORT`."""
    configuration = node.home / "proxy.conf"
    text = template.replace("ADDRESS", f"{HOST}:{PORT}").replace("UPSTREAM", f"127.0.0.1:{port}")
    configuration.write_text(text.replace("OPTIONS", options))

    with subprocess.Popen([*COMMANDS[template], configuration], cwd=node.home, env=environment(node.home)) as process:
        try:
            wait_until(is_listening, "the proxy listens")
            yield
        finally:
            process.kill()


def get(stranger: Stranger, path: str, *arguments: str) -> tuple[int, str]:
    body, _, status = stranger("curl", "-s", "-w", "\n%{http_code}", *arguments, f"http://{HOST}:{PORT}{path}").stdout.rpartition("\n")
    return int(status), body


def secured(nodes: Nodes, *arguments: str) -> tuple[Node, Login]:
    """A node whose local clients may do everything, and a login that may too."""
    node = start(nodes, 4484, *arguments)
    sinew(nodes.home, "role", "local", "--everything", "--yes")
    return node, Login(node, "anna", "--everything")


def admin_port(node: Node) -> int:
    return int(node.ready["admin"].rstrip("/").rpartition(":")[2])


@pytest.mark.parametrize(
    ("setup", "arguments"),
    [pytest.param(setup, [], id=name) for name, setup in WITH_HEADER.items()]
    + [pytest.param(setup, [f"--set={SETTING}=never"], id=f"{name} without a header") for name, setup in WITHOUT_HEADER.items()],
)
def test_a_client_behind_a_proxy_needs_a_login(nodes: Nodes, stranger: Stranger, setup: tuple[str, str], arguments: list[str]) -> None:
    token = os.urandom(16).hex()
    node, anna = secured(nodes, f"--admin-token={token}", *arguments)

    with proxy(node, *setup, node.port("http")):
        status, body = get(stranger, "/streams")
        assert status == 401 and SETTING in body, body
        assert get(stranger, "/streams", "-HSinew-Client-Address: 127.0.0.1", "-HX-Forwarded-For: 127.0.0.1")[0] == 401
        assert get(stranger, "/streams", f"-HAuthorization: Bearer {anna.token}")[0] == 200

    with proxy(node, *setup, admin_port(node)):
        status, body = get(stranger, "/api/v1/clients")
        assert status == 401 and "the admin token is missing" in body, body
        assert get(stranger, "/api/v1/clients", f"-HAuthorization: Bearer {token}")[0] == 200
        assert get(stranger, "/livez")[0] == 200


def test_a_node_without_a_list_serves_no_client_of_a_proxy(nodes: Nodes, stranger: Stranger) -> None:
    node = nodes.node()
    with proxy(node, CADDY, "", node.port("http")):
        for arguments in [], WEBSOCKET:
            status, body = get(stranger, "/streams", *arguments)
            assert status == 403 and SETTING in body, body


def test_a_proxy_that_checks_logins_itself_can_stay_local(nodes: Nodes, stranger: Stranger) -> None:
    node = nodes.node(f"--set={SETTING}=always")
    with proxy(node, CADDY, "", node.port("http")):
        assert get(stranger, "/streams")[0] == 200
        assert get(stranger, "/streams", "-HSinew-Client-Address: 10.9.0.7")[0] == 403


def nats_answer(port: int, **login: str) -> bytes:
    with socket.create_connection(("127.0.0.1", port), PATIENCE) as connection, connection.makefile("rb") as lines:
        lines.readline()
        connection.sendall(f"CONNECT {json.dumps({'verbose': False, **login})}\r\nPING\r\n".encode())
        return lines.readline()


def mqtt_is_admitted(nodes: Nodes, port: int, *login: str) -> bool:
    command = ["mosquitto_pub", "-h", "127.0.0.1", "-p", str(port), "-q", "1", "-t", "a", "-m", "b", *login]
    return subprocess.run(command, env=environment(nodes.home), capture_output=True, timeout=PATIENCE).returncode == 0


def test_never_takes_the_role_local_from_every_protocol(nodes: Nodes) -> None:
    node, anna = secured(nodes, f"--set={SETTING}=never")
    user, password = anna.pair

    assert nats_answer(node.port("nats")).startswith(b"-ERR")
    assert nats_answer(node.port("nats"), user=user, **{"pass": password}).startswith(b"PONG")
    assert not mqtt_is_admitted(nodes, node.port("mqtt"))
    assert mqtt_is_admitted(nodes, node.port("mqtt"), "-u", user, "-P", password)
    assert b"does not know this key" in node.sinew("pub", "a", "b", "--realm=plant", check=False).stderr
    assert anna.cli("pub a b").returncode == 0


def test_never_leaves_a_node_without_a_list_only_its_unix_socket(nodes: Nodes) -> None:
    unix = f"unix://{nodes.home}/sinew.sock"
    node = nodes.node(f"--set={SETTING}=never", listen=(unix, "nats", "mqtt", "http"))

    assert nats_answer(node.port("nats")).startswith(b"-ERR")
    assert not mqtt_is_admitted(nodes, node.port("mqtt"))
    assert SETTING.encode() in node.sinew("pub", "a", "b", check=False).stderr
    sinew(nodes.home, "pub", "a", "b", "--server", unix)

    # The admin server needs a token now, so the node has made one.
    admin = f"--admin=127.0.0.1:{admin_port(node)}"
    curl = ["curl", "-s", "--noproxy", "*", f"http://127.0.0.1:{admin_port(node)}/api/v1/peers"]
    assert b"the admin token is missing" in subprocess.run(curl, capture_output=True, check=True).stdout
    sinew(nodes.home, "peers", admin)
    sinew(nodes.home, "peers", admin, f"--admin-token={(node.directory / 'admin-token').read_text().strip()}")
