"""Counts what arrives on the connections of `benches/messages/crowds`. It parses nothing, because it shares the cores with the servers."""

import selectors
import socket
from collections.abc import Sequence
from typing import Self

from .process import Failed
from .raw_nats import MESSAGE, PATIENCE_SECS

READ_BYTES = 1 << 20
# An error of JetStream stands this close to the start of its answer.
ERROR_BYTES = 300


class Inbox:
    """The messages of one connection. Each of them contains `mark` once."""

    def __init__(self, link: socket.socket, mark: bytes = MESSAGE) -> None:
        self.link = link
        self.mark = mark
        self.count = 0
        # The mark may be split between two reads, so this many bytes are searched again.
        self.overlap = len(mark) - 1
        self.tail = b""

    def read(self) -> int:
        """Reads once, and returns the number of new messages."""
        data = self.link.recv(READ_BYTES)
        if not data:
            raise Failed(f"the server closed a connection after {self.count:,} messages")
        if b'"error"' in data[:ERROR_BYTES]:
            raise Failed(f"the server refused a message: {data[:ERROR_BYTES]!r}")
        if b"PING\r\n" in data:
            self.link.sendall(b"PONG\r\n")

        data = self.tail + data
        self.tail = data[-self.overlap:]
        new = data.count(self.mark)
        self.count += new
        return new

    def wait(self, count: int) -> None:
        """Reads until `count` messages have arrived since the start."""
        try:
            while self.count < count:
                self.read()
        except TimeoutError:
            raise Failed(f"only {self.count:,} of {count:,} messages arrived") from None

    def expect(self, count: int) -> None:
        if self.count != count:
            raise Failed(f"a connection got {self.count:,} messages instead of {count:,}")


class Inboxes:
    """The messages of many connections."""

    def __init__(self, links: Sequence[socket.socket], mark: bytes = MESSAGE, patience_secs: float = PATIENCE_SECS) -> None:
        self.all = [Inbox(link, mark) for link in links]
        self.patience_secs = patience_secs
        self.count = 0
        self.selector = selectors.DefaultSelector()
        for inbox in self.all:
            self.selector.register(inbox.link, selectors.EVENT_READ, inbox)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.selector.close()

    def readable(self, count: int) -> list[tuple[selectors.SelectorKey, int]]:
        """Waits for input. The `data` of each key is its inbox. `count` is the number of messages that are due."""
        ready = self.selector.select(self.patience_secs)
        if not ready:
            raise Failed(f"only {self.count:,} of {count:,} messages arrived")
        return ready

    def wait(self, count: int) -> None:
        """Reads until `count` messages have arrived since the start, on all connections together."""
        while self.count < count:
            for key, _ in self.readable(count):
                self.count += key.data.read()

    def expect_each(self, count: int) -> None:
        """In the sum, a duplicate on one connection would hide a loss on another."""
        for inbox in self.all:
            inbox.expect(count)
