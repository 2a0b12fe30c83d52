"""An MQTT 5 subscriber with a persistent session, such as a database's writer. When its connection ends, it tries the next node."""

import math

from paho.mqtt import client as paho

from ..history import Delivery, Session, now
from ..rig.cluster import STREAM
from . import Client, _mqtt


class Persistent(Client):
    source = "mqtt3"
    roams = True
    transient = (OSError,)
    version = paho.MQTTv5
    qos = 1

    def prepare(self) -> None:
        self.session = Session([f"{self.source}.{host.name}" for host in self.cluster.everyone])
        self.history.sessions[self.name] = self.session
        self.is_subscribed = False
        self.unheard = set(self.session.publishers)

    def receive(self, message: paho.MQTTMessage) -> None:
        publisher, number = message.payload.decode().split()
        self.session.deliveries.append(Delivery(publisher, int(number), now(), self.ip, bool(message.dup)))

        self.unheard.discard(publisher)
        if not self.unheard:
            self.succeed(now())

    def subscribed(self) -> None:
        self.is_subscribed = True
        self.session.subscribed.append(now())

    def listen(self, secs: float) -> None:
        # The stream must have messages from before the subscription, which the session must never get.
        if not all(self.history.successes[publisher] for publisher in self.session.publishers):
            return

        mqtt = _mqtt.make(self, self.version, None if self.version == paho.MQTTv5 else False)
        mqtt.on_message = lambda _client, _data, message: self.receive(message)
        mqtt.on_subscribe = lambda *_: self.subscribed()

        self.move_on()
        if not _mqtt.resume(self, mqtt) and self.is_subscribed:
            self.note(f"{self.ip} has no session", "read")
            self.is_subscribed = False

        if not self.is_subscribed:
            self.session.asked = min(self.session.asked, now())
            mqtt.subscribe(f"{STREAM}/{self.source}/#", self.qos)

        end = now() + secs
        while not self.stopping.is_set() and (now() < end or self.unheard or not self.is_subscribed):
            _mqtt.turn(mqtt)

        mqtt.disconnect()

    def work(self) -> None:
        self.listen(math.inf)

    def has_caught_up(self) -> bool:
        delivered = [delivery.key for delivery in self.session.deliveries]
        return not self.history.undelivered(self.session) and not self.history.outdated(delivered)


CLIENT = Persistent
