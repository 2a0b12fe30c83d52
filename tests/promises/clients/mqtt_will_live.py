"""Like `mqtt-will`, with a status that is neither retained nor stored. Only the dashboards know it."""

from ..history import Value
from .mqtt_will import Announcer


class Unretained(Announcer):
    is_stored = False
    on_ordinary_days = False

    def last_values(self) -> list[Value]:
        return []


CLIENT = Unretained
