"""Users of Mosquitto: several listeners, each with its own files, and every form of an ACL line."""

import base64
import hashlib
import itertools
import random
import ssl
from collections.abc import Iterator
from pathlib import Path

from .common import PASSWORD, Action, Connection, Remark, overlap

PORT = 4590
# No pattern applies to a name with a wildcard, so this user reads and writes everything.
WATCHER = "watcher+"
USERS = ["anna", "john.doe", "a+b@example.com"]
TOPICS = ["a", "a/x", "a/y", "a/x/z", "b/x", "$app/x", "_INBOX/k/x", "u/anna", "u/john.doe", "c/plug", "c/anna", "c/id-plug"]
FILTERS = [*TOPICS[:6], "#", "a/#", "a/+", "+/x", "+/#", "$app/#", "u/+", "c/#"]


def field(text: str) -> bytes:
    return len(text).to_bytes(2) + text.encode()


class Client(Connection):
    """Speaks MQTT 3.1.1, in packets of less than 128 bytes."""

    def __init__(self, port: int, user: str, identifier: str, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(port)
        if tls:
            self.encrypt(tls)
        login = field(user) + field(PASSWORD) if user else b""
        self.send(0x10, field("MQTT") + bytes([4, 0xC2 if user else 2, 0, 0]) + field(identifier) + login)
        self.is_admitted = self.input.read(4) == b"\x20\2\0\0"

    def send(self, kind: int, body: bytes = b"") -> None:
        self.socket.sendall(bytes([kind, len(body)]) + body)

    def ask(self, kind: int, body: bytes = b"") -> list[str]:
        """Returns the topics of the messages that arrive before the answer."""
        self.send(kind, body)
        topics = []
        while True:
            kind, length = self.input.read(2)
            body = self.input.read(length)
            if kind >> 4 != 3:
                return topics
            topics.append(body[2:].decode())

    def subscribe(self) -> None:
        self.ask(0x82, b"\0\1" + b"".join(field(wanted) + b"\0" for wanted in ("#", "$app/#", "a/+", "_INBOX/k/x")))

    def flush(self) -> list[str]:
        # The answer to a ping can overtake the queued messages that go out in the same write.
        return self.ask(0xC0) + self.ask(0xC0)

    def publish_all(self) -> None:
        for topic in TOPICS:
            self.ask(0x32, field(topic) + b"\0\1")
        self.flush()


def password_line(user: str, password: str) -> str:
    salt = b"twelve bytes"
    digest = hashlib.pbkdf2_hmac("sha512", password.encode(), salt, 101)
    return f"{user}:$7$101${base64.b64encode(salt).decode()}${base64.b64encode(digest).decode()}\n"


def acl_lines(dice: random.Random) -> Iterator[str]:
    def some(key: str, topics: list[str], most: int) -> list[str]:
        accesses = ["", "read ", "write ", "readwrite ", "deny "]
        return [f"{key} {dice.choice(accesses)}{topic}" for topic in dice.sample(topics, dice.randint(0, most))]

    yield from some("topic", FILTERS, 3)
    yield from some("pattern", ["u/%u", "u/%u/#", "c/%c", "+/%c", "c/id-%c", "a/#", "b/x"], 3)
    for user in USERS:
        yield f"user {user}"
        if dice.random() < 0.1:
            yield from (f"topic building/floor-{number}/room/#" for number in range(80))
        yield from some("topic", FILTERS, 5)
    yield from (f"user {WATCHER}", "topic #", "topic $app/#")


class Scenario:
    """The broker runs a file of 2.0. For odd seeds, the import reads the same in the forms of 2.1."""

    def __init__(self, seed: int, directory: Path) -> None:
        dice = random.Random(seed)
        new = []
        for number in range(2):
            users = [password_line(user, dice.choice([PASSWORD] * 5 + ["other"])) for user in USERS if dice.random() < 0.8]
            (directory / f"password_file{number}").write_text("".join(users) + password_line(WATCHER, PASSWORD))
            (directory / f"acl_file{number}").write_text("\n".join(acl_lines(dice)) + "\n")
            for key in ("password_file", "acl_file"):
                new += [f"plugin_load {key}{number} mosquitto_{key}.so", f"plugin_opt_{key} {directory}/{key}{number}"]

        self.ports = range(PORT, PORT + dice.randint(1, 3))
        self.port = self.ports[-1]
        old = [f"per_listener_settings {str(len(self.ports) > 1).lower()}", "user root", "set_tcp_nodelay true"]
        for port in self.ports:
            both = [f"listener {port} {dice.choice(['127.0.0.1', '0.0.0.0'])}"]
            both += ["use_username_as_clientid true"] * (dice.random() < 0.15)
            anonymous = dice.choice(["true", "false"])
            old += [*both, f"allow_anonymous {anonymous}"]
            new += [*both, f"listener_allow_anonymous {anonymous}"]
            for key in ("password_file", "acl_file"):
                if dice.random() < 0.8 or (port, key) == (PORT, "password_file"):
                    file = f"{key}{dice.choice([0, 0, 1])}"
                    old.append(f"{key} {directory}/{file}")
                    new.append(f"plugin_use {file}")

        self.original = directory / "mosquitto.conf"
        self.original.write_text("\n".join(old) + "\n")
        self.imported = directory / "mosquitto-imported.conf"
        self.imported.write_text("\n".join(new if seed % 2 else old) + "\n")

    def observe(self) -> Iterator[Action]:
        with Client(PORT, WATCHER, "watcher") as watcher:
            assert watcher.is_admitted
            watcher.subscribe()
            for port, user in itertools.product(self.ports, [*USERS, ""]):
                with Client(port, user, "plug") as client:
                    if not client.is_admitted:
                        continue
                    yield Action(user, port, "connect")

                    client.publish_all()
                    yield from (Action(user, port, "publish", topic) for topic in watcher.flush())

                    client.subscribe()
                    watcher.publish_all()
                    yield from (Action(user, port, "receive", topic) for topic in client.flush())

    def is_named(self, lost: Action, remarks: list[Remark]) -> bool:
        """Whether a remark on the action's listener, user or topic accounts for it."""
        # The notes of every import name the inboxes.
        return lost.subject.startswith("_INBOX/") or any(explains(remark, lost) for remark in remarks)


def explains(remark: Remark, lost: Action) -> bool:
    text = remark["text"]
    words = Path(remark["file"]).read_text().splitlines()[remark["line"] - 1].split()
    names_user = (f'"{lost.user}"' if lost.user else "without a login") in text
    if "may do nothing" in text:
        return names_user and lost.verb == "connect"
    if words[0] == "listener":
        return int(words[1]) == lost.port and (names_user or (bool(lost.user) and "sends a user name" in text))
    if words[0] not in ("topic", "pattern"):
        return False

    levels = ["*" if level == "+" or "%" in level else level for level in words[-1].split("/")]
    pattern = ".".join(levels).replace("#", ">")
    subject = lost.subject.replace(".", "_").replace("/", ".")
    return overlap(pattern, subject) or overlap(pattern.removesuffix(".>"), subject)
