"""A NATS client without a thread, which keeps all that its subscriptions get."""

import json
import uuid
from typing import Any, NamedTuple

from .common import Connection


class Message(NamedTuple):
    subject: str
    reply: str
    status: str
    headers: dict[str, str]
    data: bytes

    def number(self, name: str) -> int:
        """A number in the subject of its acknowledgement."""
        return int(self.reply.split(".")[{"deliveries": -5, "seq": -4, "delivery": -3, "pending": -1}[name]])


class Client(Connection):
    def __init__(self, port: int, token: str = "") -> None:
        super().__init__(port)
        self.received: list[list[Message]] = []
        self.inbox = f"_INBOX.{uuid.uuid4().hex}"

        options = {"verbose": False, "headers": True, "no_responders": True} | ({"auth_token": token} if token else {})
        self.socket.sendall(f"CONNECT {json.dumps(options)}\r\n".encode())
        self.replies = self.subscribe(f"{self.inbox}.reply")

    def subscribe(self, subject: str, group: str = "", into: list[Message] | None = None) -> list[Message]:
        """Returns the list to which its messages are added whenever the client reads."""
        self.socket.sendall(f"SUB {subject} {group} {len(self.received)}\r\n".encode())
        self.received.append([] if into is None else into)
        self.flush()
        return self.received[-1]

    def unsubscribe(self, messages: list[Message]) -> None:
        sid = max(sid for sid, received in enumerate(self.received) if received is messages)
        self.socket.sendall(f"UNSUB {sid}\r\n".encode())
        self.flush()

    def publish(self, subject: str, data: bytes, reply: str = "", headers: dict[str, str] | None = None) -> None:
        block = "".join(f"{key}: {value}\r\n" for key, value in (headers or {}).items())
        head = f"NATS/1.0\r\n{block}\r\n".encode() if block else b""
        line = f"HPUB {subject} {reply} {len(head)}" if head else f"PUB {subject} {reply}"
        self.socket.sendall(f"{line} {len(head) + len(data)}\r\n".encode() + head + data + b"\r\n")

    def request(self, subject: str, data: bytes = b"", headers: dict[str, str] | None = None) -> Message:
        self.publish(subject, data, f"{self.inbox}.reply", headers)
        return self.wait_for(self.replies, 1).pop()

    def api(self, path: str, **body: Any) -> Any:
        return json.loads(self.request(f"$JS.API.{path}", json.dumps(body).encode() if body else b"").data)

    def wait_for(self, messages: list[Message], count: int) -> list[Message]:
        while len(messages) < count:
            self.read()
        return messages

    def flush(self) -> None:
        self.socket.sendall(b"PING\r\n")
        while self.read() != "PONG":
            pass

    def read(self) -> str:
        """Handles one operation of the server, and returns its name."""
        operation, *words = self.input.readline().decode().split()
        assert operation != "-ERR", words
        if operation == "PING":
            self.socket.sendall(b"PONG\r\n")
        if operation not in ("MSG", "HMSG"):
            return operation

        body = self.input.read(int(words.pop()) + 2)[:-2]
        size = int(words.pop()) if operation == "HMSG" else 0
        first, *lines = body[:size].decode().split("\r\n")
        headers = dict(line.split(": ", 1) for line in lines if line)

        subject, sid, *reply = words
        self.received[int(sid)].append(Message(subject, "".join(reply), first[len("NATS/1.0 ") :], headers, body[size:]))
        return operation
