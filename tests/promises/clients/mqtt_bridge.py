"""A Mosquitto broker that has a bridge to the nodes, with a persistent session in both directions, and one client of that broker."""

import itertools
import shutil
from collections.abc import Iterator

from paho.mqtt import client as paho
from paho.mqtt.subscribeoptions import SubscribeOptions
from suite.process import Process

from ..history import Write, now
from ..rig.cluster import STREAM
from ..rig.host import PORTS
from . import _mqtt
from .mqtt_session import Persistent

# The checker has a network of its own, in which nothing else listens here.
LOCAL_IP = "127.0.0.1"


def arrivals_while_resolving(log: str) -> Iterator[bool]:
    """Says for each message of the local client whether Mosquitto got it while it resolved the name of a node.

    Mosquitto 2.0.11 sends such a message only after those that arrive before the node's CONNACK.
    """
    is_resolving = False
    for line in log.splitlines():
        if "Connecting bridge" in line:
            is_resolving = "(step 1)" in line
        elif "Received PUBLISH from" in line and "from local." not in line:
            yield is_resolving


class Bridge(Persistent):
    source = "mqtt-door"
    on_ordinary_days = False
    most = 1

    def prepare(self) -> None:
        super().prepare()
        self.ip = LOCAL_IP
        self.topic = self.topic_of(self.name)
        self.numbers = itertools.count()
        self.broker: Process | None = None
        self.written: list[Write] = []
        self.in_flight: dict[int, Write] = {}
        self.may_write = True
        self.is_writing = True

        self.mqtt = _mqtt.make(self, paho.MQTTv5)
        self.mqtt.on_message = lambda _client, _data, message: self.receive(message)
        self.mqtt.on_publish = lambda _client, _data, packet, *_: self.answered(packet)

    def configuration(self) -> str:
        login = self.cluster.login
        lines = [
            f"listener {PORTS['mqtt']} {LOCAL_IP}",
            "allow_anonymous true",
            "user root",
            "max_queued_messages 0",
            "log_type all",
            "connection sinew",
            "addresses " + " ".join(f"{host.ip}:{PORTS['mqtt']}" for host in self.hosts()),
            "round_robin true",
            "restart_timeout 1",
            f"keepalive_interval {_mqtt.KEEP_ALIVE_SECS}",
            f"remote_clientid {self.name}",
            *([f"remote_username {login.user}", f"remote_password {login.password}"] if login.user else []),
            "cleansession false",
            "notifications false",
            f"topic {STREAM}/{self.source}/# in 1",
            # The bridge subscribes to its own messages too, and relies on the node to leave them out.
            f"topic {STREAM}/{self.kind}/# both 1",
        ]
        return "\n".join(lines) + "\n"

    def start_broker(self) -> Process:
        path = self.cluster.run.scratch / "mosquitto.conf"
        path.write_text(self.configuration())

        self.session.asked = now()
        return self.cluster.run.start([shutil.which("mosquitto") or "/usr/sbin/mosquitto", "-c", path])

    def receive(self, message: paho.MQTTMessage) -> None:
        # The SUBACK of the bridge is not visible here.
        if not self.is_subscribed:
            self.subscribed()

        super().receive(message)

    def publish(self) -> None:
        write = Write(self.name, next(self.numbers), now(), is_in_session=True)
        self.history.writes.append(write)
        self.written.append(write)
        self.in_flight[_mqtt.publish(self.mqtt, self.topic, write, 1)] = write

    def answered(self, packet: int) -> None:
        """Mosquitto now repeats the message until a node has acknowledged it, so it must reach the stream."""
        write = self.in_flight.pop(packet)
        write.answered = now()
        write.outcome = "acknowledged"

    def work(self) -> None:
        # The stream must have messages from before the subscription, which the session must never get.
        if not all(self.history.successes[publisher] for publisher in self.session.publishers):
            return

        self.broker = self.broker or self.start_broker()
        if not _mqtt.resume(self, self.mqtt):
            # With No Local, a message of this client can come back only through the bridge.
            self.mqtt.subscribe(f"{STREAM}/#", options=SubscribeOptions(1, noLocal=True))

        due = now()
        while not self.stopping.is_set():
            self.is_writing = self.may_write
            if now() >= due:
                due = now() + self.pause()
                if self.is_writing:
                    self.publish()

            _mqtt.turn(self.mqtt, due - now())

    def stop_writing(self) -> None:
        self.may_write = False

    def has_stopped_writing(self) -> bool:
        """Only the stream shows that the bridge has passed the last message on."""
        if self.is_writing or not self.written:
            return not self.is_writing

        last = self.written[-1]
        stored = self.cluster.hosts[0].must("sub", f"{self.topic}.{last.topic}", "--from=first", "--no-follow")
        return any(row.get("payload") == last.payload for row in stored)

    def conclude(self) -> None:
        log = self.broker.text(self.broker.err) if self.broker else ""

        # Each connection of the bridge may have repeated a message.
        connections = log.count("Connecting bridge")
        for write in self.written:
            write.sends = max(1, connections)

        for write, is_late in zip(self.written, arrivals_while_resolving(log), strict=False):
            write.is_sent_late = is_late


CLIENT = Bridge
