"""MQTT 3.1.1 at QoS 1, where a PUBACK can only mean success."""

from ._mqtt import Device

CLIENT = Device
