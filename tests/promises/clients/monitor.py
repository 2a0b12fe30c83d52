"""Runs `sinew check` every few seconds."""

from ..history import Health, now
from . import Client

PAUSE_SECS = 2.5


class Monitor(Client):
    def work(self) -> None:
        began = now()
        # On a busy machine this warning would never end, and would hide the lack of any other.
        done = self.host.admin("check", "--cpu-wait-warning=1000000")
        self.history.health.append(Health(self.host.name, began, now(), done.returncode == 0, done.stdout.partition("|")[0].strip()))
        if done.stdout:
            self.succeed(now())

        self.stopping.wait(PAUSE_SECS)


CLIENT = Monitor
