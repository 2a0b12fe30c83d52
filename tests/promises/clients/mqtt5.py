"""MQTT 5 at QoS 1, where a PUBACK can be a refusal."""

from paho.mqtt.client import MQTTv5

from ._mqtt import Device


class Mqtt5(Device):
    version = MQTTv5


CLIENT = Mqtt5
