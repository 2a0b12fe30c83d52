"""Like `mqtt-subscriber`, on a topic that no stream keeps."""

from .mqtt_subscriber import MqttSubscriber


class Live(MqttSubscriber):
    source = "http-live"
    is_stored = False


CLIENT = Live
