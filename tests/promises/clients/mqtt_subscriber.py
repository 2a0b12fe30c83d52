"""An MQTT 5 subscriber, which finds what it has missed in the user properties of its next message."""

from paho.mqtt.client import MQTTMessage, MQTTv5

from . import Subscriber, _mqtt


class MqttSubscriber(Subscriber):
    transient = (OSError,)

    def handle(self, message: MQTTMessage) -> None:
        properties = dict(getattr(message.properties, "UserProperty", []))
        if "Sinew-Gap" in properties:
            self.notice("gap")
        if "Sinew-Missed" in properties:
            self.notice("missed", int(properties["Sinew-Missed"]))

        self.receive(message.payload.decode())

    def work(self) -> None:
        mqtt = _mqtt.make(self, MQTTv5)
        mqtt.on_message = lambda _client, _data, message: self.handle(message)
        _mqtt.connect(self, mqtt)

        self.notice("gap")
        mqtt.subscribe(self.topic.replace(".", "/"), qos=1)
        while not self.stopping.is_set():
            _mqtt.turn(mqtt)

        mqtt.disconnect()


CLIENT = MqttSubscriber
