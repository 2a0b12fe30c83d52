"""A blocking wrapper around paho-mqtt."""

import contextlib
import os
import queue
import socket

import paho.mqtt.client as paho
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from nodes import PATIENCE

V3, V5 = paho.MQTTv311, paho.MQTTv5


def properties(packet, **values):
    made = Properties(getattr(PacketTypes, packet))
    for key, value in values.items():
        setattr(made, key, value)
    return made


class Client:
    """Connects and waits for the CONNACK. Further keywords are properties of the CONNECT."""

    def __init__(self, node, version=V5, id="", clean=True, will=None, login=None, scheme="mqtt", ca=None, identity=(), **connect):
        self.version = version
        self.messages, self.answers, self.disconnects = queue.Queue(), queue.Queue(), queue.Queue()
        self.paho = client = paho.Client(paho.CallbackAPIVersion.VERSION2, id, clean if version == V3 else None, protocol=version,
                                         transport="websockets" if scheme.startswith("http") else "tcp", reconnect_on_failure=False)
        client.on_connect = client.on_subscribe = client.on_unsubscribe = client.on_publish = lambda *event: self.answers.put(event[2:])
        client.on_message = lambda *event: self.messages.put(event[2])
        client.on_disconnect = lambda *event: self.disconnects.put(event[3])
        if will:
            client.will_set(**will)
        if login:
            client.username_pw_set(*login)
        if ca:
            client.tls_set(ca, *identity)
        options = {"clean_start": clean, "properties": properties("CONNECT", **connect)} if version == V5 else {}
        client.connect(getattr(node, "address", "127.0.0.1"), node.port(scheme), **options)
        client.loop_start()
        flags, self.reason, _ = self.answer()
        self.session_present = flags.session_present

    def move(self, node):
        """Drops the connection and connects to another node. Returns whether the session is present."""
        self.crash()
        self.paho.loop_stop()
        self.paho.connect("127.0.0.1", node.port("mqtt"))
        self.paho.loop_start()
        return self.answer()[0].session_present

    def answer(self):
        return self.answers.get(timeout=PATIENCE)

    def subscribe(self, filter, qos=1, id=None, **options):
        """Returns the code of the SUBACK."""
        wanted = paho.SubscribeOptions(qos, **options) if self.version == V5 else qos
        self.paho.subscribe((filter, wanted), properties=id and properties("SUBSCRIBE", SubscriptionIdentifier=id))
        return self.answer()[1][0].value

    def unsubscribe(self, filter):
        self.paho.unsubscribe(filter)
        self.answer()

    def publish(self, topic, payload=b"", qos=1, retain=False, **values):
        """Returns the code of the acknowledgement."""
        self.paho.publish(topic, payload, qos, retain, properties("PUBLISH", **values) if values else None)
        return self.answer()[1].value

    def next(self):
        return self.messages.get(timeout=PATIENCE)

    def payloads(self, count):
        return [self.next().payload.decode() for _ in range(count)]

    def received(self):
        """All messages that the node has queued so far. A message to itself marks their end."""
        marker = f"marker/{id(self)}"
        self.subscribe(marker, 2)
        self.publish(marker, qos=2)
        return list(iter(lambda: None if (message := self.next()).topic == marker else message, None))

    def closed(self):
        """Waits for the end of the connection, and returns its reason code."""
        return self.disconnects.get(timeout=PATIENCE).value

    def crash(self):
        self.paho.socket().shutdown(socket.SHUT_RDWR)
        self.closed()

    def disconnect(self):
        """Returns when the node has closed the connection too. Paho does not wait for that."""
        with socket.socket(fileno=os.dup(self.paho.socket().fileno())) as connection, contextlib.suppress(ConnectionResetError):
            self.paho.disconnect()
            self.closed()
            connection.settimeout(PATIENCE)
            while connection.recv(1 << 16):
                pass
