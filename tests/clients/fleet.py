"""Many MQTT devices with persistent sessions, in one thread. Each reconnects to a random node, as behind a load balancer."""

import collections
import random
import resource
import selectors
import time

import paho.mqtt.client as paho

from nodes import PATIENCE

GROUPS = 20


class Device:
    def __init__(self, name, topic=None):
        self.name, self.topic = name, topic
        self.received, self.presents = [], []
        self.node, self.subscribed, self.connected, self.wanted = None, topic is None, False, True
        self.paho = paho.Client(paho.CallbackAPIVersion.VERSION2, name, clean_session=False)
        self.paho.will_set(f"wills/{name}", "gone", qos=1)
        self.paho.on_connect = self.on_connect
        self.paho.on_subscribe = lambda *_: setattr(self, "subscribed", True)
        self.paho.on_message = lambda *event: self.received.append(event[2])

    def on_connect(self, client, _, flags, reason, __):
        self.connected = reason == 0
        if self.connected:
            self.presents.append(flags.session_present)
            if not self.subscribed:
                client.subscribe(self.topic, 1)

    def numbers(self):
        """The messages without repetitions, which QoS 1 allows."""
        return list(dict.fromkeys(int(message.payload) for message in self.received))


class Fleet:
    """Device `i` subscribes to the numbers that leave the remainder `i % GROUPS`."""

    def __init__(self, mesh, size):
        resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
        self.mesh, self.random, self.selector = mesh, random.Random(1), selectors.DefaultSelector()
        self.devices = [Device(f"device{i}", f"numbers/{i % GROUPS}") for i in range(size)]
        self.publisher, self.watcher = Device("publisher"), Device("watcher", "wills/+")
        self.published, self.pending, self.rate, self.next_publish = 0, None, 0, 0
        self.waiting = collections.deque([self.publisher, self.watcher, *self.devices])
        for device in self.waiting:
            device.paho.on_socket_open = lambda _, __, socket, device=device: self.selector.register(socket, selectors.EVENT_READ, device)
            device.paho.on_socket_close = lambda _, __, socket, device=device: self.closed(socket, device)
        self.run_until(lambda: all(device.subscribed for device in [self.watcher, *self.devices]), "all have subscribed")
        for node in mesh:
            node.settle()

    def closed(self, socket, device):
        self.selector.unregister(socket)
        device.connected = False
        self.waiting.append(device)

    def step(self):
        for _ in range(min(len(self.waiting), 20)):
            if (device := self.waiting.popleft()).wanted and not device.paho.socket():
                device.node = self.random.choice(self.mesh)
                try:
                    device.paho.connect("127.0.0.1", device.node.port("mqtt"), keepalive=600)
                except OSError:
                    self.waiting.append(device)
        for key, _ in self.selector.select(0.002):
            key.data.paho.loop_read()
            if key.data.paho.socket() and key.data.paho.want_write():
                key.data.paho.loop_write()
        if self.pending and self.pending.is_published():
            self.pending, self.published = None, self.published + 1
        if self.rate and not self.pending and self.publisher.connected and time.monotonic() >= self.next_publish:
            self.pending = self.publisher.paho.publish(f"numbers/{self.published % GROUPS}", self.published, qos=1)
            # Paho keeps a message that it could not write, and sends it after the next CONNACK.
            self.pending.rc = paho.MQTT_ERR_SUCCESS
            self.next_publish = time.monotonic() + 1 / self.rate

    def run_until(self, condition, what):
        deadline = time.monotonic() + PATIENCE + len(self.devices) / 20
        while not condition():
            assert time.monotonic() < deadline, f"timed out waiting until {what}"
            for _ in range(5):
                self.step()

    def publish(self, count):
        end = self.published + count
        self.run_until(lambda: self.published >= end, "the messages are acknowledged")

    def run_until_connected(self):
        everyone = [self.publisher, self.watcher, *self.devices]
        self.run_until(lambda: all(device.connected for device in everyone if device.wanted), "all are connected")

    def expected(self, device, first=0):
        return [number for number in range(first, self.published) if f"numbers/{number % GROUPS}" == device.topic]

    def finish(self):
        """Stops publishing, and waits until each device has the last message for it."""
        self.rate = 0
        self.run_until(lambda: not self.pending, "the last message is acknowledged")
        for device in self.devices:
            last = self.expected(device)[-1]
            self.run_until(lambda device=device, last=last: not device.wanted or last in device.numbers(), f"{device.name} has {last}")
