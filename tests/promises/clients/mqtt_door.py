"""A device with a persistent session that reports one state at a time at QoS 1. Without a PUBACK it soon tries the next node."""

import itertools

from ..history import now
from ._mqtt import Device

PATIENCE_SECS = 5


class Door(Device):
    roams = True
    on_ordinary_days = False
    clean_session = False
    window = 1

    def work(self) -> None:
        self.move_on()
        self.connected_at = 0.0
        super().work()

    def is_leaving(self) -> bool:
        self.connected_at = self.connected_at or now()
        if self.in_flight:
            return all(now() > max(write.sent, self.connected_at) + PATIENCE_SECS for write in self.in_flight.values())

        # It returns to its own node, so that the next event finds a door on each.
        if self.ip != self.host.ip and self.progressed > self.connected_at and not self.history.event_at(now()):
            self.route = itertools.cycle(self.hosts())
            return True

        return False


CLIENT = Door
