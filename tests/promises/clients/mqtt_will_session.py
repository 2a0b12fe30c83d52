"""Like `mqtt-will`, with a persistent session."""

from .mqtt_will import Announcer


class WithSession(Announcer):
    clean_session = False


CLIENT = WithSession
