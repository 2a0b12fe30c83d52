"""One message from each protocol to each other, across nodes: its fields arrive, and its bytes never become syntax."""

import base64
import contextlib
import socket
import subprocess
import urllib.parse

import pytest

from mqtt_client import V3, V5
from nats_support import after_opening, curl, curl_subscribe, json_lines
from nodes import PATIENCE

ALL_BYTES = bytes(range(256))
FORGERY = "x 0\r\n\r\nMSG forged 1 0\r\n\r\n\nevent: forged\ndata: {}\n\n"
CONTROLS = "a\x01\x1b[2J\x7f\x85\uffffb"


@contextlib.contextmanager
def raw_nats(node, operations):
    """A NATS connection without a library, which would hide or refuse malformed lines."""
    with socket.create_connection(("127.0.0.1", node.port("nats")), PATIENCE) as connection, connection.makefile("rb") as stream:
        connection.sendall(b'CONNECT {"verbose":false,"headers":true}\r\n' + operations + b"PING\r\n")
        while (line := stream.readline()) != b"PONG\r\n":
            assert line.startswith(b"INFO "), line
        yield stream


def read_nats(stream):
    operation, _, _, *rest = stream.readline().decode().removesuffix("\r\n").split(" ")
    assert operation in ("MSG", "HMSG")
    body = stream.read(int(rest.pop()))
    head = int(rest.pop()) if operation == "HMSG" else 0
    assert stream.read(2) == b"\r\n" and len(rest) <= 1
    lines = body[:head].decode().split("\r\n")[1:-2]
    assert not any("\r" in line or "\n" in line for line in lines)
    # An invalid reply name stays a header, where it is harmless. Only the reply subject counts here.
    headers = dict(line.split(": ", 1) for line in lines if not line.startswith("reply-to: "))
    return body[head:], headers | {"reply-to": reply for reply in rest}


def read_mqtt(client):
    message = client.next()
    properties = vars(message.properties) if message.properties else {}
    fields = {
        "reply-to": properties.get("ResponseTopic", "").replace("/", "."),
        "Correlation-Id": properties.get("CorrelationData", b"").decode("latin-1"),
        "Content-Type": properties.get("ContentType"),
    }
    return message.payload, dict(properties.get("UserProperty", [])) | {key: value for key, value in fields.items() if value}


def from_json(message):
    return base64.b64decode(message["payload_b64"]) if "payload_b64" in message else message["payload"].encode(), message["headers"]


def read_events(process):
    lines = [line.partition(":") for line in process.communicate()[0].split("\n") if line != "event: lagged"]
    assert {field for field, _, _ in lines} <= {"", "id", "data", "retry"}
    return list(after_opening(value for field, _, value in lines if field == "data"))


@pytest.fixture
def exchange(mesh, mqtt, name):
    """Calls `send` while every kind of client subscribes on the third node. Returns the payload and headers that each got."""

    def run(send):
        node, pattern = mesh[2], f"{name}.*"
        clients = {"mqtt3": mqtt(node, V3), "mqtt5": mqtt(node, V5)}
        for client in clients.values():
            client.subscribe(f"{name}/+")
        lines, events = (curl_subscribe(node, f"/sub/{pattern}?count=2", "-H", f"Accept: {kind}") for kind in ("*/*", "text/event-stream"))
        # libmosquitto closes its connection on a control character in any string.
        command = f"stdbuf -oL mosquitto_sub -h 127.0.0.1 -p {node.port('mqtt')} -V 5 -t {name}/+ -d -C 2 -F %l -W {PATIENCE}"
        strict = subprocess.Popen(command.split(), stdout=subprocess.PIPE)
        assert any(line.startswith(b"Subscribed") for line in strict.stdout)
        with raw_nats(node, f"SUB {pattern} 1\r\n".encode()) as nats, node.running("sub", pattern, "--json", "--count", 2, "--settle") as sdk:
            sdk.stderr.readline()
            node.settle()
            send()
            first = read_nats(nats)
            mqtt(mesh[0]).publish(f"{name}/end", "end", qos=0)
            received = {kind: [read_mqtt(client), read_mqtt(client)] for kind, client in clients.items()}
            received["nats"] = [first, read_nats(nats)]
            for kind, objects in ("sdk", json_lines(sdk)), ("http", json_lines(lines)), ("sse", read_events(events)):
                received[kind] = list(map(from_json, objects))
        strict.communicate()
        assert strict.returncode == 0
        assert all(messages[1:] == [(b"end", {})] for messages in received.values()), received
        return {kind: (payload, {key.lower(): value for key, value in headers.items()}) for kind, [(payload, headers), _] in received.items()}

    return run


@pytest.fixture
def publish(mesh, mqtt):
    """Publishes on the first node. Line breaks in headers are reduced to what the sender's protocol can carry."""
    node = mesh[0]

    def sdk(topic, payload, headers):
        node.sinew("pub", topic, "-", *(f"--header={key}={value}" for key, value in headers.items()), input=payload)

    def nats(topic, payload, headers):
        reply = "" if " " in headers.get("reply-to", " ") else headers.pop("reply-to")
        lines = (f"{key}: {value}".replace("\n", "") for key, value in headers.items())
        head = "\r\n".join(["NATS/1.0", *lines, "", ""]).encode()
        with raw_nats(node, f"HPUB {topic} {reply} {len(head)} {len(head + payload)}\r\n".encode() + head + payload + b"\r\n"):
            pass

    def mqtt3(topic, payload, _):
        mqtt(node, V3).publish(topic.replace(".", "/"), payload)

    def mqtt5(topic, payload, headers):
        fields = {"ResponseTopic": headers.pop("reply-to").replace(".", "/"), "ContentType": headers.pop("Content-Type")}
        fields |= {"CorrelationData": headers.pop("Correlation-Id").encode(), "UserProperty": list(headers.items())}
        assert mqtt(node).publish(topic.replace(".", "/"), payload, **fields) == 0

    def http(topic, payload, headers):
        lines = (f"{'' if key.startswith('Co') else 'Msg-'}{key}: {value}" for key, value in headers.items() if key.isprintable())
        options = ["-H" + "".join(each for each in line if each >= " " and each != "\x7f") for line in lines]
        assert curl(node, f"/pub/{urllib.parse.quote(topic, safe='')}", "--data-binary", "@-", *options, input=payload).status == 200

    senders = {sender.__name__: sender for sender in (sdk, nats, mqtt3, mqtt5, http)}
    return lambda sender, topic, payload, headers: senders[sender](topic, payload, dict(headers))


@pytest.mark.parametrize("sender", ["sdk", "nats", "mqtt3", "mqtt5", "http"])
def test_all_fields_arrive(exchange, publish, name, sender):
    sent = {"reply-to": "answers.7", "Correlation-Id": "c-7", "Content-Type": "application/x-test", "City": "Zürich"}
    for receiver, (payload, headers) in exchange(lambda: publish(sender, f"{name}.a", ALL_BYTES, sent)).items():
        expected = {} if "mqtt3" in (sender, receiver) else {key.lower(): value for key, value in sent.items()}
        if receiver == "sdk" and sender.startswith("mqtt"):
            expected["mqtt-qos"] = "1"
        assert (payload, headers) == (ALL_BYTES, expected), receiver


def test_binary_correlation_data_is_base64_in_text_protocols(exchange, mesh, mqtt, name):
    received = exchange(lambda: mqtt(mesh[0]).publish(f"{name}/a", CorrelationData=ALL_BYTES))
    assert received["mqtt5"][1]["correlation-id"].encode("latin-1") == ALL_BYTES
    for receiver in "nats", "http", "sse":
        assert base64.b64decode(received[receiver][1]["correlation-id"]) == ALL_BYTES


@pytest.mark.parametrize("sender", ["sdk", "nats", "mqtt5", "http"])
def test_line_breaks_and_false_reply_names_stay_inside_the_message(exchange, publish, name, sender):
    sent = dict.fromkeys(["reply-to", "Correlation-Id", "Content-Type", "Note"], FORGERY + CONTROLS) | {"a\r\nforged": "1"}
    # Towards MQTT, this token must not turn into a null character, a line feed or a wildcard.
    topic = f"{name}.a" if sender == "mqtt5" else f"{name}./00/0a#+\uffff"
    received = exchange(lambda: publish(sender, topic, FORGERY.encode(), sent))
    for receiver, (payload, headers) in received.items():
        assert payload == FORGERY.encode() and not {"forged", "event", "data"} & set(headers), receiver
        assert receiver == "mqtt3" or "MSG forged" in headers["note"]
    assert "reply-to" not in received["nats"][1] | received["mqtt5"][1]
