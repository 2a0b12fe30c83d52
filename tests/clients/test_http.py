"""curl, and nats.js and EventSource in Node and Chromium."""

import asyncio
import http.client
import json
import socket
import subprocess
import time
import urllib.parse

import pytest

from nats_support import after_opening, connect, curl, curl_subscribe, json_lines, serve, settle, upper
from nodes import HERE, PATIENCE, SINEW, environment, sinew, wait_until


async def test_curl_publishes_and_subscribes_across_nodes(mesh, name):
    subscriber = curl_subscribe(mesh[1], f"/sub/{name}.**?count=2")
    await settle(mesh[1])
    report = curl(mesh[0], f"/pub/{name}.k%C3%BCche?level=acked&id=1", "--json", "21.5", "-H", "Msg-Unit: °C").json()
    assert report == {"topic": f"{name}.küche", "matched": 1, "delivered": 1, "dropped": 0}
    curl(mesh[2], f"/pub/{name}.raw", "--data-binary", "@-", input=b"\xff\0")
    text, binary = json_lines(subscriber)
    assert (text["topic"], text["payload"], text["id"]) == (f"{name}.küche", "21.5", "1")
    assert text["headers"] == {"Content-Type": "application/json", "unit": "°C"}
    assert binary["payload_b64"] == "/wA="


def test_a_client_that_closes_its_sending_side_is_answered(mesh, name):
    def send(request):
        url = urllib.parse.urlsplit(mesh[0].url("http"))
        with socket.create_connection((url.hostname, url.port), PATIENCE) as connection:
            connection.sendall(request.encode())
            connection.shutdown(socket.SHUT_WR)
            return connection.makefile("rb").read()

    post = f"POST /pub/{name}?retain HTTP/1.1\r\nHost: localhost\r\n"
    get = f"GET /last/{name} HTTP/1.1\r\nHost: localhost\r\n\r\n"
    for value in "abcdefgh":
        assert send(f"{post}Content-Length: 1\r\n\r\n{value}").startswith(b"HTTP/1.1 200")
        assert send(get).endswith(f"\r\n\r\n{value}".encode())

    # A body that is cut short is not published.
    chunked = f"{post}Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\n"
    for cut in [f"{post}Content-Length: 2\r\n\r\nx", chunked]:
        assert send(cut).startswith(b"HTTP/1.1 400")
    assert send(get).endswith(b"h")
    assert send(f"{chunked}0\r\n\r\n{get}").endswith(b"\r\n\r\nx")


def test_a_retained_value_is_set_read_and_cleared(mesh, name):
    curl(mesh[0], f"/pub/{name}?retain=true", "-d", "<b>", "-H", "Content-Type: text/html")
    value = curl(mesh[0], f"/last/{name}")
    assert (value.body, value.headers["Content-Type"], value.headers["Content-Security-Policy"]) == (b"<b>", "text/html", "sandbox")
    assert json_lines(curl_subscribe(mesh[0], f"/sub/{name}?last&count=1"))[0]["retained"]
    assert curl(mesh[0], f"/last/{name}?_=1", "--head").status == 200
    curl(mesh[0], f"/pub/{name}?clear", "-X", "POST")
    assert curl(mesh[0], f"/last/{name}").status == 404


def test_an_interval_skips_to_the_newest_message(mesh, name):
    with curl_subscribe(mesh[0], f"/sub/{name}?every=200ms") as subscriber:
        mesh[0].sinew("pub", name, "{{n}}", "--template", "--count", 1_000)
        before_last = next(count for count, row in enumerate(after_opening(subscriber.stdout)) if row["payload"] == "1000")
        subscriber.kill()
    assert before_last < 100


def test_a_quiet_stream_gets_heartbeats_and_its_lines_stay_json(mesh, name):
    with curl_subscribe(mesh[0], f"/sub/{name}?heartbeat=100ms&count=1") as subscriber:
        heartbeats = subscriber.stdout.read(2)
        curl(mesh[0], f"/pub/{name}", "-d", "x")
        [row] = after_opening((heartbeats + subscriber.stdout.read()).splitlines())
    assert row["payload"] == "x"


async def test_requests_reach_services_and_nats_responders(mesh, connect, serve, name):
    serve(mesh[1], f"{name}.service", "tr a-z A-Z", mesh[0])
    serve(mesh[1], f"{name}.fail", "exit 7", mesh[0])
    responder = await connect(mesh[2])
    await responder.subscribe(f"{name}.nats", cb=upper)
    await responder.subscribe(f"{name}.silent")
    await settle(mesh[2], responder)
    for target, status in [("service", 200), ("nats", 200), ("fail", 502), ("silent?timeout=50ms", 504), ("nobody", 404)]:
        response = await asyncio.to_thread(curl, mesh[0], f"/req/{name}.{target}", "-d", "hello")
        assert response.status == status and (status != 200 or response.body == b"HELLO"), response


@pytest.mark.parametrize("path, arguments, status, cause", [
    ("/", [], 404, "POST /pub/TOPIC"),
    ("/pub/a", [], 405, "POST"),
    ("/pub/a..b", ["-d", "x"], 400, "empty"),
    ("/pub/a?retian=1", ["-d", "x"], 400, "retain"),
    ("/pub/a?ttl=5", ["-d", "x"], 400, "5s"),
    ("/pub/nobody?require-subscribers", ["-d", "x"], 404, "no subscribers"),
    ("/pub/$node.a", ["-d", "x"], 403, "reserved"),
    ("/pub/a", ["--data-binary", "@-"], 413, "max_message_bytes"),
    ("/pub/a", ["-d", "x", "-H", "Msg-Large: " + "x" * 40_000], 431, "max_header_bytes"),
    ("/pub/a", ["-d", "x", "-H", "Content-Encoding: gzip"], 415, "Content-Encoding"),
    ("/sub/a?queue=q&every=1s", [], 400, "queue group"),
    ("/sub/a", ["-H", "Origin: https://other.example"], 403, "http.origins"),
    ("/sub/a", ["-H", "Host: rebound.example"], 403, "http.origins"),
    ("/sub/a", ["-H", "Sec-Fetch-Site: cross-site"], 403, "another site"),
])
def test_an_error_has_its_status_and_names_the_cause(mesh, path, arguments, status, cause):
    response = curl(mesh[0], path, *arguments, input=bytes(2 << 20))
    assert response.status == status and cause in response.json()["error"], response


def test_an_event_stream_reports_a_reconnect_and_a_drain(nodes):
    node = nodes.node()
    stream = curl_subscribe(node, "/sub/a", "-H", "Accept: text/event-stream", "-H", "Last-Event-ID: 0")
    node.stop()
    assert [line for line in stream.communicate()[0].splitlines() if line.startswith("event:")] == ["event: lagged", "event: closed"]
    assert stream.returncode == 0


def test_a_balancer_learns_only_whether_the_node_is_ready(nodes):
    node = nodes.node()
    foreign = "-H", "Host: balancer.example"
    wait_until(lambda: curl(node, "/healthz", *foreign).body.strip() == b'{"status":"ok"}', "the node is ready")
    assert curl(node, "/whoami", *foreign).status == 403
    assert curl(node, "/healthz", "-X", "POST").status == 405

    node.directory.rename(node.home / "gone")
    wait_until(lambda: curl(node, "/healthz", "-X", "OPTIONS").status == 503, "the node misses its directory")


def test_a_drain_answers_the_next_request_of_a_connection_in_use(nodes):
    node = nodes.node()
    connection = http.client.HTTPConnection("127.0.0.1", node.port("http"))

    def publish():
        connection.request("POST", "/pub/a", b"1")
        with connection.getresponse() as response:
            response.read()
            return response.status, response.getheader("Connection")

    assert publish() == (200, None)
    node.process.terminate()
    while (answer := publish()) == (200, None):
        time.sleep(0.2)

    assert answer == (200, "close")
    assert node.process.wait() == 0


def test_http_is_on_by_default_unless_the_node_has_its_own_listeners(nodes):
    command = [SINEW, "up", "--json", "--nodes", "2", "--listen", "nats://127.0.0.1"]
    with subprocess.Popen(command, env=environment(nodes.home), stdout=subprocess.PIPE) as default:
        try:
            _, second = [json.loads(default.stdout.readline()) for _ in range(2)]
            assert second["protocols"] == ["nats://127.0.0.1:4223", "http://127.0.0.1:4701"]
            assert "quic://127.0.0.1:4401" in second["client"]
            third = nodes.node("--set", "http.local_port=4700", listen=())
            wait_until(lambda: "starting without HTTP" in third.log.read_text(), "the warning is logged")
        finally:
            default.kill()
    assert "protocols" not in nodes.node(listen=()).ready


@pytest.mark.parametrize("url, cause", [("nats://0.0.0.0", b"--open"), ("https://127.0.0.1", b"tls.certificate"), ("ws://127.0.0.1", b"http://")])
def test_an_unusable_listener_is_refused_with_the_remedy(tmp_path, url, cause):
    checked = sinew(tmp_path, "config", "check", "--listen", url, check=False)
    assert checked.returncode == 2 and cause in checked.stderr


def test_nats_js_in_node(mesh):
    subprocess.run(["node", HERE / "web/node.js", *(node.url("nats") for node in mesh)], check=True)


def test_nats_js_fetch_and_event_source_in_chromium(mesh):
    subprocess.run(["node", HERE / "web/chromium.js", *(node.url("http") for node in mesh)], check=True)
