"""Runs `sinew check` every few seconds."""

from ..history import now
from . import Client

PAUSE_SECS = 2.5


class Monitor(Client):
    on_ordinary_days = False

    def work(self) -> None:
        health = self.host.check()
        self.history.health.append(health)
        if health.text:
            self.succeed(now())

        self.stopping.wait(PAUSE_SECS)


CLIENT = Monitor
