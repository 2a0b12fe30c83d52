"""A subscriber to the devices' statuses with a persistent session. When its connection ends, it tries the next node."""

from paho.mqtt import client as paho

from ..history import now
from . import _mqtt
from ._dashboard import LIVE_STATUS, PREFIXES, Dashboard


class PersistentDashboard(Dashboard):
    roams = True
    transient = (OSError,)
    is_subscribed = False
    # The node of its last connection, and when that began.
    last: tuple[str, float] | None = None

    def subscribed(self) -> None:
        self.is_subscribed = True

    def has_its_node_crashed(self) -> bool:
        return self.last is not None and self.history.life_at(*self.last).crashed

    def work(self) -> None:
        mqtt = _mqtt.make(self, paho.MQTTv5)
        mqtt.on_message = lambda _client, _data, message: self.show(message.topic.replace("/", "."), message.payload)
        mqtt.on_subscribe = lambda *_: self.subscribed()

        self.move_on()
        if not _mqtt.resume(self, mqtt):
            self.is_subscribed = False
            self.shown.clear()
        elif self.has_its_node_crashed():
            # No node has held the session for a while, and only a stream makes up for that.
            self.shown = {topic: status for topic, status in self.shown.items() if not topic.startswith(LIVE_STATUS)}
        self.last = next(((host.name, now()) for host in self.cluster.everyone if host.ip == self.ip), None)

        if not self.is_subscribed:
            mqtt.subscribe([(f"{prefix}/#", 1) for prefix in PREFIXES])

        while not self.stopping.is_set():
            _mqtt.turn(mqtt)
            if self.is_subscribed:
                self.succeed(now())

        mqtt.disconnect()


CLIENT = PersistentDashboard
