"""Keeps asking its node for the retained status of the devices with wills, and records each change."""

from ..history import Status, now
from . import Client, _http


class Poller(Client):
    source = "mqtt-will"
    on_ordinary_days = False

    def prepare(self) -> None:
        self.seen: dict[tuple[str, str], str] = {}

    def work(self) -> None:
        for topic in self.cluster.status_topics:
            start = self.host.starts
            text = _http.get(self, self.host, f"/last/{topic}")

            # A node that restarts serves the values of its file at first, so each process has a list of its own.
            place = f"retained on {self.host.name} after start {start}"
            if text and start == self.host.starts:
                self.succeed(now())
                if self.seen.get((place, topic)) != text:
                    self.seen[place, topic] = text
                    self.history.statuses.setdefault(place, []).append(Status.of(topic, text, now()))

            self.stopping.wait(self.pause() / 2)


CLIENT = Poller
