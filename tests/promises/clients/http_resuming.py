"""A web page that follows the stream, and resumes on the next node every few seconds."""

import random

from ..history import now
from . import Reader, _http
from ._event_source import EventSource


class Page(Reader):
    source = "http-id"
    once_in_order = True
    transient = _http.TRANSIENT
    # A browser reconnects by itself.
    interrupted = None

    def prepare(self) -> None:
        super().prepare()
        self.events = EventSource(self, self.topics)

    def work(self) -> None:
        for row in self.events.read(random.uniform(1, 6)):
            if "payload" in row:
                self.receive(row["seq"], row["payload"].encode())
            elif row.get("event") == "lagged":
                self.reading.gaps.append(now())


CLIENT = Page
