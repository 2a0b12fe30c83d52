"""`sinew import`: the same clients get the same results from the real server, and from the node that replaces it."""

import asyncio
import contextlib
import itertools
import json
import os
import shutil
import socket
import ssl
import subprocess
import sys
import types
from pathlib import Path

import nats
import nkeys
import pytest

from mqtt_client import V3, V5
from nats_support import flush
from nodes import PATIENCE, sinew, wait_until

MOSQUITTO = [shutil.which("mosquitto") or "/usr/sbin/mosquitto", "-c"]
NATS_SERVER = [Path(sys.executable).with_name("nats-server"), "-c"]


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def running(server, config, port):
    with subprocess.Popen([*server, config], stderr=subprocess.DEVNULL) as process:
        try:
            wait_until(lambda: is_listening(port), "the server listens")
            yield
        finally:
            process.kill()


def run_import(nodes, config, *arguments, **options):
    where = ["--dir", nodes.home / "new", "--data-dir", nodes.home / "node0"]
    return sinew(nodes.home, "import", config, *where, "--json", *arguments, **options)


def start_imported(nodes):
    return nodes.node("--config", nodes.home / "new/sinew.toml", listen=())


def at(port):
    return types.SimpleNamespace(port=lambda _: port)


ACL = """\
topic read public/#
pattern read end
pattern readwrite sensors/%u/#
pattern write state/%c

user admin
topic #

user john.doe
topic read sensors/+/t
topic write public/news
topic readwrite Living Room/#
topic deny Living Room/safe
"""
USERS = ["admin", "john.doe", "anna@example.com", "Jörg B"]
TOPICS = ["public", "public/news", "Living Room/lamp", "Living Room/safe", "state/id.1", "state/id.2", "other"]
TOPICS += [f"sensors/{user}/t" for user in [*USERS, "john_doe"]]


def observe_mqtt(mqtt, ca):
    """Who may connect, and who receives whose messages."""
    ways = [(4583, {"version": V3}), (4583, {"version": V5}), (4584, {"scheme": "mqtts", "ca": ca})]
    logins = [None, ("john.doe", "grün"), ("john.doe", "wrong"), ("nobody", "grün")]
    admitted = [mqtt(at(port), login=login, **options).reason == 0 for port, options in ways for login in logins]
    clients = {user: mqtt(at(4583), id=f"id.{n}", login=user and (user, "grün")) for n, user in enumerate([*USERS, None])}
    for client in clients.values():
        assert client.subscribe("#") == 1
    for (user, client), topic in itertools.product(clients.items(), TOPICS):
        client.publish(topic, str(user))
    clients["admin"].publish("end")

    def received(client):
        messages = itertools.takewhile(lambda message: message.topic != "end", iter(client.next, None))
        return [(message.topic, message.payload.decode()) for message in messages]

    return admitted, {user: received(client) for user, client in clients.items()}


def test_mosquitto_users_keep_their_logins_and_topics(nodes, mqtt, certificate, tmp_path):
    (tmp_path / "conf.d").mkdir()
    (tmp_path / "acl").write_text(ACL)
    (tmp_path / "passwd").touch()
    for user in USERS:
        subprocess.run(["mosquitto_passwd", "-b", tmp_path / "passwd", user, "grün"], check=True)
    config = tmp_path / "broker.conf"
    config.write_text(f"user root\ninclude_dir {tmp_path}/conf.d\n")
    local = ["listener 4583", "listener 4584", f"certfile {certificate[0]}", f"keyfile {certificate[1]}", "# Logins"]
    local += ["allow_anonymous true", f"password_file {tmp_path}/passwd", f"acl_file {tmp_path}/acl", ""]
    (tmp_path / "conf.d/local.conf").write_text("\r\n".join(local))
    with running(MOSQUITTO, config, 4583):
        before = observe_mqtt(mqtt, certificate[0])
        assert run_import(nodes, config, "--user", "admin", input=b"wrong\n", check=False).returncode == 6
        result = json.loads(run_import(nodes, config, "--user", "admin", input="grün\n".encode()).stdout)
    assert (result["users"], [remark["text"].split(":")[0] for remark in result["remarks"]]) == (4, ["user"])
    start_imported(nodes)
    assert observe_mqtt(mqtt, certificate[0]) == before
    assert ("sensors/anna@example.com/t", "anna@example.com") in before[1]["john.doe"]


def test_retained_messages_arrive_with_their_qos_and_properties(nodes, mqtt, tmp_path):
    config = tmp_path / "mosquitto.conf"
    config.write_text("listener 4585 127.0.0.1\nallow_anonymous true\n")
    assert run_import(nodes, config, check=False).returncode == 5
    count = 3000

    def retained():
        reader = mqtt(at(4585), ReceiveMaximum=65535)
        reader.subscribe("#", 2)
        messages = {message.topic: message for message in (reader.next() for _ in range(count + 2))}
        details = messages["a b/v1.0"].properties
        assert 0 < details.MessageExpiryInterval <= 3600
        shown = {topic: (message.payload, message.qos, message.retain) for topic, message in messages.items()}
        return shown, details.ContentType, details.UserProperty, details.ResponseTopic

    with running(MOSQUITTO, config, 4585):
        publisher = mqtt(at(4585))
        for number in range(count):
            publisher.paho.publish(f"home/{number}", str(number) * 20, number % 3, retain=True)
        for _ in range(count):
            publisher.answer()
        details = {"ContentType": "text/plain", "UserProperty": [("a", "1"), ("a", "2")], "ResponseTopic": "back/x"}
        publisher.publish("a b/v1.0", b"\0\xff", retain=True, MessageExpiryInterval=3600, **details)
        publisher.publish("large", b"x" * 3_000_000, retain=True)
        before = retained()
        publisher.publish("/".join(["deep"] * 40), "x", retain=True)
        done = run_import(nodes, config, check=False)
    result = json.loads(done.stdout)
    assert (done.returncode, result["complete"]) == (3, False)
    assert (result["retained"], result["skipped"]) == (count + 2, 1) and b"deep/deep" in done.stderr
    start_imported(nodes)
    assert retained() == before


def test_retained_messages_that_the_broker_does_not_send_are_reported(nodes, mqtt, tmp_path):
    config = tmp_path / "mosquitto.conf"
    config.write_text("listener 4586 127.0.0.1\nallow_anonymous true\nsys_interval 1\n")
    with running(MOSQUITTO, config, 4586):
        client = mqtt(at(4586))
        client.subscribe("$SYS/broker/retained messages/count")
        for topic in ["sent", *(f"$unsent/{number}" for number in range(100))]:
            client.publish(topic, "x", retain=True)
        wait_until(lambda: int(client.next().payload) > 140, "the broker has counted them")
        done = run_import(nodes, config)
    assert b"retained messages, and has sent 1." in done.stderr and not json.loads(done.stdout)["complete"]


def test_an_import_that_may_not_read_all_retained_messages_is_partial(nodes, tmp_path):
    config = tmp_path / "mosquitto.conf"
    (tmp_path / "acl").write_text("topic readwrite public/#\n")
    config.write_text(f"user root\nlistener 4589 127.0.0.1\nallow_anonymous true\nacl_file {tmp_path}/acl\n")
    with running(MOSQUITTO, config, 4589):
        done = run_import(nodes, config, check=False)
    assert (done.returncode, json.loads(done.stdout)["complete"]) == (3, False), done.stderr


NATS_USERS = """\
ORDERS = { publish = ["orders.>", "end"], subscribe = ["_INBOX.>", "end"] }
authorization {
  default_permissions = { publish: { deny: ">" }, subscribe: { allow: ["news.*", "end"], deny: "news.secret" } }
  users = [
    { user: admin, password: $2a$06$stOXTo0RuH9NDC/5fDj1E.KvjsOltv806PPhI.arFbadcb17japp6, permissions: { publish: ">", subscribe: ">" } }
    { user: "shop@example.com", password: "grün 1", permissions: $ORDERS }
    { user: worker, password: w, permissions: { subscribe: ["orders.*", "end"], allow_responses: true } }
    { user: empty, password: e, permissions: { publish: [], subscribe: { deny: ["orders.>"] } } }
    { nkey: NKEY, permissions: { publish: "plain.*" } }
    { user: guest, password: g }
  ]
}
"""
SUBJECTS = ["orders.1", "orders.1.paid", "news.a", "news.secret", "plain.c", "$SRV.PING"]


async def observe_nats(logins, tls):
    """Who may connect, who receives whose messages, and the answer to a request."""
    async def ignore(_):
        pass

    async def connect(login):
        with contextlib.suppress(nats.errors.Error):
            return await nats.connect("tls://127.0.0.1:4522", tls=tls, allow_reconnect=False, error_cb=ignore, **login)

    connected = [await connect(login) for login in logins]
    clients = {number: client for number, client in enumerate(connected) if client}
    subscriptions = {}
    for (number, client), subject in itertools.product(clients.items(), [*SUBJECTS, "news.*", "end"]):
        subscriptions[number, subject] = await client.subscribe(subject)
        await flush(client)
    for (number, client), subject in itertools.product(clients.items(), SUBJECTS):
        await client.publish(subject, str(number).encode())
        await flush(client)
    await clients[0].publish("end")
    for number in clients:
        await subscriptions[number, "end"].next_msg(PATIENCE)
    received = {key: [(await one.next_msg()).data for _ in range(one.pending_msgs)] for key, one in subscriptions.items()}

    async def answer(request):
        await request.respond(b"done")

    await clients[2].subscribe("orders.new", cb=answer)
    await flush(clients[2])
    reply = await clients[1].request("orders.new", timeout=PATIENCE)
    for client in clients.values():
        await client.close()
    return list(clients), received, reply.data


@pytest.mark.filterwarnings("ignore::ResourceWarning")
async def test_nats_users_keep_their_logins_and_permissions(nodes, certificate, tmp_path):
    seed = nkeys.encode_seed(os.urandom(32), nkeys.PREFIX_BYTE_USER)
    (tmp_path / "users.conf").write_text(NATS_USERS.replace("NKEY", nkeys.from_seed(seed).public_key.decode()))
    config = tmp_path / "server.conf"
    tls = f'tls {{ cert_file: "{certificate[0]}", key_file: "{certificate[1]}" }}'
    config.write_text(f"port: 4522  # clients\r\n{tls}\r\ninclude ./users.conf\r\nno_auth_user: guest\r\n")
    passwords = [("admin", "open sesame"), ("shop@example.com", "grün 1"), ("worker", "w"), ("empty", "e"), ("admin", "x"), ("x", "w")]
    logins = [*({"user": user, "password": password} for user, password in passwords), {"nkeys_seed_str": seed.decode()}, {}]
    context = ssl.create_default_context(cafile=certificate[0])
    with running(NATS_SERVER, config, 4522):
        before = await observe_nats(logins, context)
    assert json.loads(run_import(nodes, config).stdout)["users"] == 6
    assert run_import(nodes, config, check=False).returncode == 2
    start_imported(nodes)
    assert await observe_nats(logins, context) == before
    assert before[0] == [0, 1, 2, 3, 6, 7] and before[1][2, "orders.1"] == [b"0", b"1", b"3"]


async def test_a_nats_token_keeps_working(nodes, tmp_path):
    (tmp_path / "nats.conf").write_text('listen: 127.0.0.1:4523\nauthorization { token: "s3.cr3t" }\n')
    run_import(nodes, tmp_path / "nats.conf")
    start_imported(nodes)
    await (await nats.connect("nats://127.0.0.1:4523", token="s3.cr3t", allow_reconnect=False)).close()
    with pytest.raises(nats.errors.Error, match="Authorization Violation"):
        await nats.connect("nats://127.0.0.1:4523", token="s3.other", allow_reconnect=False)


JETSTREAM_USERS = {
    "admin": '">"',
    "denied": '{ deny: "$JS.>" }',
    "wildcard": '{ deny: ["*.API.STREAM.>", "*.config.>"] }',
    "unlisted": '["orders.>", "$KV.config.>"]',
    "consumers": '"$JS.API.CONSUMER.>"',
    "single": '"$JS.API.STREAM.MSG.GET.orders"',
}


async def observe_jetstream():
    """Whose requests succeed."""
    allowed = set()
    for user in JETSTREAM_USERS:
        answers = asyncio.Queue()
        client = await nats.connect("nats://127.0.0.1:4524", user=user, password="pw", allow_reconnect=False, error_cb=answers.put)
        if user == "admin":
            js = client.jetstream(timeout=PATIENCE)
            await js.add_stream(name="orders", subjects=["orders.>"])
            await js.create_key_value(bucket="config")
            await js.publish("orders.new")

        inbox = client.new_inbox()
        await client.subscribe(inbox, cb=answers.put)
        for action, subject, body in (
            ("read", "$JS.API.STREAM.MSG.GET.orders", {"seq": 1}),
            ("consume", f"$JS.API.CONSUMER.CREATE.orders.{user}", {"stream_name": "orders", "config": {"durable_name": user, "ack_policy": "explicit"}}),
            ("create", f"$JS.API.STREAM.CREATE.{user}", {"name": user}),
            ("put", "$KV.config.key", 1),
        ):
            await client.publish(subject, json.dumps(body).encode(), inbox)
            answer = await asyncio.wait_for(answers.get(), PATIENCE)
            if not isinstance(answer, Exception) and "error" not in json.loads(answer.data):
                allowed.add((user, action))
        await client.close()
    return allowed


async def test_jetstream_permissions_carry_over(nodes, tmp_path):
    users = "\n".join(f"{{ user: {user}, password: pw, permissions: {{ publish: {rule} }} }}" for user, rule in JETSTREAM_USERS.items())
    config = tmp_path / "nats.conf"
    config.write_text(f'listen: 127.0.0.1:4524\njetstream {{ store_dir: "{tmp_path}/js" }}\nauthorization {{ users: [\n{users}\n] }}\n')
    with running(NATS_SERVER, config, 4524):
        before = await observe_jetstream()
    run_import(nodes, config, "--at", "127.0.0.1:4525")
    nodes.node("--config", nodes.home / "new/sinew.toml", listen=("quic://127.0.0.1:4525",))
    assert await observe_jetstream() == before
