"""MQTT 3.1.1 at QoS 0."""

from paho.mqtt.client import MQTTv311

from . import Publisher, _mqtt


class AtMostOnce(Publisher):
    transient = (OSError,)

    def work(self) -> None:
        answers: list[bool] = []
        mqtt = _mqtt.make(self, MQTTv311)
        mqtt.on_unsubscribe = lambda *_: answers.append(True)
        _mqtt.connect(self, mqtt)

        for write in self.writes():
            mqtt.publish(self.topic.replace(".", "/"), write.payload)

            # The answer to a later packet shows that the node has read the message.
            answers.clear()
            mqtt.unsubscribe("nothing")
            while not answers:
                _mqtt.turn(mqtt)
            self.answer(write, "taken")

        mqtt.disconnect()


CLIENT = AtMostOnce
