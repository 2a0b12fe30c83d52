"""Users of nats-server: subjects, queue groups, replies, JetStream and connection types."""

import json
import random
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from .common import PASSWORD, Action, Connection, Remark, overlap

PORT = 4530
WEBSOCKET = 4532
HASH = "$2a$04$1dwWH8UPHux38Ke0ff11OeoLG8KkusWGeBq3.XsvYoScIM/lWlmnK"
USERS = ["u0", "u1", "u2"]
GUEST = "guest"
SUBJECTS = ["a", "a.x", "a.y", "a.x.z", "b.x", "$app.x", "$SRV.x"]
RULES = [*SUBJECTS, ">", "a.*", "a.>", "*.x", "*.>", "b.>", "orders.>", "orders.eu", "$KV.config.>", "_INBOX.>", "_INBOX.u0.>", "_INBOX.admin.p"]
REQUESTS = """
$JS.> $JS.API.> *.API.STREAM.> $JS.API.CONSUMER.> $JS.API.STREAM.*.orders $JS.API.STREAM.CREATE.u0 $JS.API.STREAM.MSG.GET.*
$JS.API.STREAM.MSG.GET.KV_config $JS.API.DIRECT.GET.KV_config.$KV.config.a $JS.API.CONSUMER.MSG.NEXT.orders.billing
$JS.API.CONSUMER.CREATE.orders.*.orders.eu $JS.API.CONSUMER.CREATE.orders $JS.API.CONSUMER.*.orders.* $JS.ACK.orders.> $JS.API.INFO
""".split()


class Message(NamedTuple):
    subject: str
    sid: str
    reply: str
    data: str


def login(user: str) -> str:
    fields = {} if user == GUEST else {"user": user, "pass": PASSWORD}
    return "CONNECT " + json.dumps({"verbose": False, "headers": True, "no_responders": True, **fields})


class Client(Connection):
    def __init__(self, user: str) -> None:
        super().__init__(PORT)
        self.inbox = f"_INBOX.{user}.api"
        self.errors = 0
        self.input.readline()
        self.send(f"{login(user)}\r\nPING")
        self.is_admitted = self.read() == "PONG"

    def send(self, line: str) -> None:
        self.socket.sendall(f"{line}\r\n".encode())

    def publish(self, subject: str, data: str = "", reply: str = "") -> None:
        self.send(f"PUB {subject} {reply} {len(data)}\r\n{data}")

    def read(self) -> Message | str:
        while (words := self.input.readline().decode().split())[0] in ("PING", "INFO"):
            self.send("PONG")
        if not words[0].endswith("MSG"):
            self.errors += words[0] == "-ERR"
            return words[0]

        reply = words[3] if len(words) == 5 + (words[0] == "HMSG") else ""
        return Message(words[1], words[2], reply, self.input.read(int(words[-1]) + 2)[:-2].decode())

    def flush(self) -> list[Message]:
        self.send("PING")
        return [item for item in iter(self.read, "PONG") if isinstance(item, Message)]

    def listen(self) -> bool:
        """Subscribes to the answers. Returns whether that is allowed."""
        self.send(f"SUB {self.inbox} api")
        self.flush()
        return self.errors == 0

    def ask(self, subject: str, body: object = None) -> Message | None:
        """The answer, unless it is a refusal."""
        self.publish(subject, "" if body is None else json.dumps(body), self.inbox)
        answer = self.read()
        return None if isinstance(answer, str) or re.search(r'"error"|^NATS/1.0 [45]', answer.data) else answer


def permissions(dice: random.Random) -> dict[str, object]:
    block: dict[str, object] = {}
    for verb, special in (("publish", REQUESTS), ("subscribe", ["_INBOX.>", "_INBOX.*.api", "a.y group", "a.x"])):
        allow = dice.sample(RULES, dice.randrange(4)) + dice.sample(special, dice.randrange(5))
        if dice.random() < 0.1:
            allow = [f"building.floor-{number}.room.>" for number in range(200)] + allow
        deny = dice.sample(RULES + special, dice.randint(1, 2))
        if form := dice.choice([None, allow, allow, {"allow": allow, "deny": deny}, {"deny": deny}]):
            block[verb] = form
    if dice.random() < 0.4:
        block["allow_responses"] = dice.choice([True, True, False, {"max": 2, "expires": "1m30s"}, {"max": -1}])
        if dice.random() < 0.2:
            block["publish"] = {"deny": dice.choice([">", "_INBOX.>"])}
    return block


def consumer(name: str, **config: str) -> dict[str, object]:
    return {"stream_name": "orders", "config": {"durable_name": name, "ack_policy": "explicit", **config}}


def requests(user: str) -> list[tuple[str, object]]:
    """None of them changes the outcome for another user."""
    return [
        ("INFO", None),
        ("STREAM.NAMES", None),
        ("STREAM.INFO.orders", None),
        ("STREAM.MSG.GET.orders", {"seq": 1}),
        ("STREAM.MSG.GET.KV_config", {"last_by_subj": "$KV.config.b"}),
        ("DIRECT.GET.KV_config.$KV.config.a", None),
        ("DIRECT.GET.KV_config.$KV.config.b", None),
        ("STREAM.PURGE.orders", {"filter": "orders.none"}),
        ("CONSUMER.INFO.orders.billing", None),
        (f"CONSUMER.CREATE.orders.{user}.orders.eu", consumer(user, filter_subject="orders.eu")),
        (f"CONSUMER.DELETE.orders.{user}", None),
        # The bodies of these ask for more than their subjects say.
        (f"STREAM.CREATE.{user}", {"name": f"{user}-other"}),
        (f"CONSUMER.CREATE.orders.{user}-1.orders.eu", consumer(f"{user}-1")),
        (f"CONSUMER.CREATE.orders.{user}-2", consumer(f"{user}-other")),
        ("CONSUMER.CREATE.orders", consumer(f"{user}-3")),
        ("DIRECT.GET.KV_config.$KV.config.a", {"last_by_subj": "$KV.config.b"}),
        ("STREAM.MSG.GET.config", {"last_by_subj": "$KV.config.b"}),
        (f"STREAM.CREATE.{user}", {"name": user, "subjects": [f"orders-of.{user}.new"], "storage": "memory"}),
        (f"STREAM.DELETE.{user}", None),
    ]


class Scenario:
    port = WEBSOCKET

    def __init__(self, seed: int, directory: Path) -> None:
        dice = random.Random(seed)
        self.has_jetstream = dice.random() < 0.7
        self.guest = dice.choice(["", "u2"])
        lines = [f"listen: 127.0.0.1:{PORT}", f'websocket {{ listen: "127.0.0.1:{WEBSOCKET}", no_tls: true }}']
        lines += [f'jetstream {{ store_dir: "{directory}/js" }}'] * self.has_jetstream
        lines += [f"no_auth_user: {self.guest}"] * bool(self.guest)

        has_account = dice.random() < 0.3
        lines += ["accounts { APP {", "jetstream: enabled" * self.has_jetstream] if has_account else ["authorization {"]
        lines += [f"default_permissions: {json.dumps(permissions(dice))}"]
        defaults = len(lines)
        lines += ["users: [", json.dumps({"user": "admin", "password": HASH, "permissions": {"publish": ">"}})]

        # The numbers of the lines that apply to each user.
        self.lines = {}
        for user in USERS:
            entry: dict[str, Any] = {"user": user, "password": dice.choice([HASH, PASSWORD, PASSWORD]) if user == self.guest else HASH}
            if dice.random() < 0.8:
                entry["permissions"] = permissions(dice)
            if dice.random() < 0.2:
                entry["allowed_connection_types"] = [dice.choice(["STANDARD", "WEBSOCKET"])]
            lines.append(json.dumps(entry))
            self.lines[user] = {len(lines)} if "permissions" in entry else {len(lines), defaults}

        self.original = self.imported = directory / "nats.conf"
        self.original.write_text("\n".join([*lines, "] }", "}" * has_account, ""]))

    def observe(self) -> Iterator[Action]:
        if self.has_jetstream:
            fill_streams()
        for user in [*USERS, GUEST]:
            if enters_by_websocket(user):
                yield Action(user, WEBSOCKET, "connect")
            with Client(user) as client, Client("admin") as admin:
                if not client.is_admitted:
                    continue
                yield Action(user, PORT, "connect")
                yield from exchange(user, client, admin)
            if self.has_jetstream:
                yield from use_streams(user)

    def is_named(self, lost: Action, remarks: list[Remark]) -> bool:
        """Whether a remark on one of the user's lines accounts for the action."""
        lines = self.lines[self.guest if lost.user == GUEST else lost.user]
        return any(explains(remark["text"], lost) for remark in remarks if remark["line"] in lines)


def explains(text: str, lost: Action) -> bool:
    if "may do nothing" in text:
        return lost.verb == "connect"
    if found := re.match(r"permissions cannot name a queue group, so (\S+)", text):
        return lost.verb in ("receive", "share") and overlap(found[1], lost.subject)
    if found := re.match(r"the deny of (\S+) also applies to replies", text):
        return lost.verb in ("reply", "acknowledge") and overlap(found[1], lost.subject)
    if found := re.match(r"the deny of (\S+) .*also refuses", text):
        if lost.verb in ("request", "acknowledge"):
            return "stored" in text and overlap(found[1], "$KV.config.>" if "KV_" in lost.subject else "orders.>")
        return lost.verb == "share" and overlap(found[1], lost.detail)
    return False


def enters_by_websocket(user: str) -> bool:
    headers = "Host: 127.0.0.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13"
    with Connection(WEBSOCKET) as connection:
        connection.socket.sendall(f"GET / HTTP/1.1\r\n{headers}\r\nSec-WebSocket-Key: {'A' * 22}==\r\n\r\n".encode())
        assert any(b"INFO" in line for line in connection.input)

        frame = f"{login(user)}\r\nPING\r\n".encode()
        connection.socket.sendall(bytes([0x82, 0x80 | len(frame), 0, 0, 0, 0]) + frame)
        return b"PONG" in connection.input.readline()


def exchange(user: str, client: Client, admin: Client) -> Iterator[Action]:
    """Publishes, receives and replies."""
    addresses = ["_INBOX.admin.r", "b.reply"]
    targets = [*SUBJECTS, *addresses, "_INBOX.admin.p"]
    for subject in targets:
        admin.send(f"SUB {subject} {subject}")
    admin.flush()
    for subject in targets:
        client.publish(subject)
    client.flush()
    yield from (Action(user, PORT, "publish", message.subject) for message in admin.flush())

    sources = [*SUBJECTS, f"_INBOX.{user}.x"]
    for pattern in [*sources, "a.*"]:
        client.send(f"SUB {pattern} receive:{pattern}")
    client.send("SUB a.y group share:a.y\r\nSUB a.* other share:a.*")
    client.flush()
    for subject in sources:
        admin.publish(subject)
    admin.flush()
    for message in client.flush():
        verb, pattern = message.sid.split(":")
        yield Action(user, PORT, verb, message.subject, pattern)

    # nats-server counts a second delivery of a request as one of its replies.
    client.send("UNSUB receive:a.*\r\nUNSUB share:a.*")
    client.flush()
    for address in addresses:
        admin.publish("a.x", reply=address)
    admin.flush()
    client.flush()

    for address in addresses:
        client.send("\r\n".join(f"PUB {address} 1\r\n{number}" for number in range(3)))
    client.flush()
    yield from (Action(user, PORT, "reply", message.subject, message.data) for message in admin.flush())


def fill_streams() -> None:
    with Client("admin") as admin:
        assert admin.listen()
        bucket = {"name": "KV_config", "subjects": ["$KV.config.>"], "max_msgs_per_subject": 1, "allow_direct": True}
        assert admin.ask("$JS.API.STREAM.CREATE.KV_config", bucket)
        assert admin.ask("$JS.API.STREAM.CREATE.orders", {"name": "orders", "subjects": ["orders.>"]})
        assert admin.ask("$JS.API.CONSUMER.CREATE.orders.billing", consumer("billing"))
        for subject in ["$KV.config.a", "$KV.config.b", *["orders.us"] * 4]:
            assert admin.ask(subject, 1)


def use_streams(user: str) -> Iterator[Action]:
    with Client(user) as client:
        if not client.listen():
            return
        for subject in ("orders.us", "$KV.config.c"):
            if client.ask(subject, 1):
                yield Action(user, PORT, "store", subject)
        for path, body in requests(user):
            if client.ask(f"$JS.API.{path}", body):
                yield Action(user, PORT, "request", path, json.dumps(body))

        if job := client.ask("$JS.API.CONSUMER.MSG.NEXT.orders.billing", {"batch": 1, "no_wait": True}):
            yield Action(user, PORT, "request", "CONSUMER.MSG.NEXT.orders.billing")
            if client.ask(job.reply):
                yield Action(user, PORT, "acknowledge", "$JS.ACK.orders.billing.>")
