"""An MQTT 3.1.1 device that sleeps most of the time, and wakes on the next node to fetch its durable commands."""

import random

from paho.mqtt.client import MQTTv311

from .mqtt_session import Persistent


class Sleeper(Persistent):
    source = "python-durable"
    version = MQTTv311

    def work(self) -> None:
        self.listen(random.uniform(0.5, 2))
        self.stopping.wait(random.uniform(0, 4))

        # Some sleep through the rest of a fault.
        if random.random() < 0.3:
            while self.history.current_event() and not self.stopping.wait(0.5):
                pass


CLIENT = Sleeper
