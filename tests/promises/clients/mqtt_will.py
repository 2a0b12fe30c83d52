"""A device that says "online N" on its Nth connection, with the will "offline N". Both are retained and stored.

In some events it loses its network, and connects to the next node without closing the old connection. At the end it dies.
"""

import json
import math
import random

from paho.mqtt import client as paho

from ..history import Event, Value, now
from ..rig.cluster import STATUS
from . import Client, _http, _mqtt
from ._dashboard import LIVE_STATUS


class Announcer(Client):
    roams = True
    transient = (OSError,)
    clean_session = True

    def prepare(self) -> None:
        self.topic = f"{STATUS if self.is_stored else LIVE_STATUS}.{self.name}"
        if self.is_stored:
            self.cluster.status_topics.append(self.topic)

        self.connections = 0
        self.event: Event | None = None
        self.moves_at = math.inf
        # Paho closes the socket of a client that is dropped.
        self.abandoned: paho.Client | None = None

    def is_time_to_move(self) -> bool:
        """Never between events, where a new "online" would hide a wrong "offline"."""
        event = self.history.current_event()
        if event is not self.event:
            self.event = event
            self.moves_at = now() + random.expovariate(1 / 8) if event and random.random() < 0.7 else math.inf

        return now() > self.moves_at

    def work(self) -> None:
        self.connections += 1
        topic = self.topic.replace(".", "/")
        mqtt = _mqtt.make(self, paho.MQTTv311, self.clean_session)
        mqtt.will_set(topic, f"offline {self.connections}", qos=1, retain=self.is_stored)

        self.move_on()
        _mqtt.connect(self, mqtt)
        self.history.connections.append((self.name, self.connections, self.ip, now()))
        online = mqtt.publish(topic, f"online {self.connections}", qos=1, retain=self.is_stored)

        while not self.stopping.is_set():
            _mqtt.turn(mqtt)
            if online.rc == paho.MQTT_ERR_SUCCESS and online.is_published():
                self.succeed(now())

            if self.is_time_to_move():
                self.moves_at = math.inf
                self.abandoned = mqtt
                return

        if connection := mqtt.socket():
            connection.close()

    def last_values(self) -> list[Value]:
        state = "offline" if self.stopping.is_set() else "online"
        page = _http.get(self, self.cluster.hosts[0], f"/streams/{STATUS}/messages?match={self.topic}&limit=1")
        found = {f"retained on {host.name}": _http.get(self, host, f"/last/{self.topic}") for host in self.cluster.everyone}
        found["stored"] = "".join(row["payload"] for row in json.loads(page)["messages"]) if page else ""

        return [Value(self.name, place, now(), state, text.partition(" ")[0]) for place, text in found.items()]


CLIENT = Announcer
