"""Sets a retained value when it connects, and during events. So a node that has missed the last one must get it by a repair."""

from paho.mqtt.client import MQTTv311

from ..history import Value, now
from . import Client, _http, _mqtt


class Setter(Client):
    is_stored = False
    transient = (OSError,)

    def prepare(self) -> None:
        self.topic = self.topic_of(self.name)
        self.value = 0

    def work(self) -> None:
        unanswered: set[int] = set()
        mqtt = _mqtt.make(self, MQTTv311)
        mqtt.on_publish = lambda _client, _data, packet, *_: unanswered.discard(packet)
        _mqtt.connect(self, mqtt)

        is_due = True
        while not self.stopping.is_set():
            if is_due:
                self.value += 1
                unanswered.add(mqtt.publish(self.topic.replace(".", "/"), self.value, qos=1, retain=True).mid)

            end = now() + self.pause()
            while unanswered or now() < end:
                _mqtt.turn(mqtt)

            self.succeed(now())
            is_due = self.history.current_event() is not None

        mqtt.disconnect()

    def last_values(self) -> list[Value]:
        path = f"/last/{self.topic}"
        return [Value(self.name, f"retained on {host.name}", now(), str(self.value), _http.get(self, host, path)) for host in self.cluster.everyone]


CLIENT = Setter
