"""What the two servers' comparisons share."""

import socket
import ssl
from typing import NamedTuple, Self, TypedDict

from nodes import PATIENCE

PASSWORD = "open sesame"


class Action(NamedTuple):
    """Something that a server has allowed."""

    user: str
    port: int
    verb: str
    subject: str = ""
    detail: str = ""


class Remark(TypedDict):
    """A line that the import has listed."""

    file: str
    line: int
    text: str


class Connection:
    """A TCP connection to this host, which a `with` block closes."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")

    def encrypt(self, tls: ssl.SSLContext) -> None:
        self.input.close()
        self.socket = tls.wrap_socket(self.socket, server_hostname="localhost")
        self.input = self.socket.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.input.close()
        self.socket.close()


def overlap(first: str, second: str) -> bool:
    """Whether two NATS patterns have a subject in common."""
    for one, other in zip(first.split("."), second.split("."), strict=False):
        if ">" in (one, other):
            return True
        if one != other and "*" not in (one, other):
            return False
    return first.count(".") == second.count(".")
