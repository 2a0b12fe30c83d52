"""MQTT 3.1.1 at QoS 2, in a persistent session."""

import re

from ..history import Write, now
from ._mqtt import Device


class ExactlyOnce(Device):
    qos = 2
    clean_session = False
    on_ordinary_days = False

    def prepare(self) -> None:
        super().prepare()
        self.released: set[int] = set()
        self.mqtt.on_log = lambda _client, _data, _level, line: self.follow(line)

    def follow(self, line: str) -> None:
        """After a failed reconnect Paho forgets its PUBREL, and publishes again. By the protocol, that is a new message."""
        sent = re.match(r"Sending (PUBREL|PUBLISH) \(.*?(?:Mid: |m)(\d+)\)", line)
        if not sent or not (write := self.in_flight.get(int(sent[2]))):
            return

        if sent[1] == "PUBREL":
            self.released.add(write.number)
        elif write.number in self.released:
            self.released.remove(write.number)
            write.sends += 1

    def repeat_looks_new(self, write: Write) -> bool:
        """The manual lets a session forget its packet ids only in a crash, or if its node stops while the store cannot answer."""
        stopped = self.history.life_at(write.node, write.sent).ended
        event = self.history.event_at(stopped) if stopped < now() else None
        if event and event.name == "early-start":
            return True

        return any(life.crashed and life.ended > write.sent for life in self.history.lives)


CLIENT = ExactlyOnce
