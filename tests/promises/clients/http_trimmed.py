"""A web page that resumes in a stream which keeps few messages per topic. While it is away, it often writes more than those."""

import json
import random

from ..history import Notice, now
from ..rig.cluster import TRIMMED, TRIMMED_TO
from . import Client, _http
from ._event_source import EventSource

TOPIC = f"{TRIMMED}.busy"


class LatePage(Client):
    roams = True
    most = 1
    on_ordinary_days = False
    transient = _http.TRANSIENT

    def prepare(self) -> None:
        self.events = EventSource(self, TOPIC)

    def write(self) -> None:
        with _http.connect(self) as connection:
            for _ in range(random.randint(1, 2 * TRIMMED_TO)):
                connection.request("POST", f"/pub/{TOPIC}?level=durable&timeout={self.deadline}s", "x", _http.login(self))
                response = connection.getresponse()
                if response.status != 200:
                    return

                self.history.trimmed.stored.append(json.load(response)["seq"])

    def work(self) -> None:
        notices = self.history.trimmed.notices
        for row in self.events.read(random.uniform(1, 2)):
            if "payload" in row:
                notices.append(Notice("message", row["seq"], now()))
                self.succeed(now())
            elif row.get("event") == "lagged":
                notices.append(Notice("gap", 0, now()))

        self.write()


CLIENT = LatePage
