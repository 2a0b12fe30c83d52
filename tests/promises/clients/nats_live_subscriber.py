"""Like `nats-subscriber`, on a topic that no stream keeps."""

from .nats_subscriber import NatsSubscriber


class Live(NatsSubscriber):
    source = "http-live"
    is_stored = False


CLIENT = Live
