"""All clients of a run."""

import contextlib
import time
from collections.abc import Callable

from suite.process import Failed, wait_until

from . import parts
from .clients import Client
from .history import now
from .rig.cluster import Cluster
from .rig.host import PATIENCE_SECS


class Load:
    def __init__(self, cluster: Cluster, names: list[str], rate: float) -> None:
        is_ordinary = cluster.history.is_ordinary
        names = [name for name in names if getattr(parts.load("clients", name).CLIENT, "on_ordinary_days" if is_ordinary else "under_faults")]
        sources = {parts.load("clients", name).CLIENT.source for name in names} - {""}

        self.clients: list[Client] = []
        for name in sorted({*names, *sources}):
            kind: type[Client] = parts.load("clients", name).CLIENT
            self.clients += [kind(name, cluster, host, rate) for host in cluster.everyone[: kind.most]]

    def start(self) -> None:
        if not self.clients:
            raise Failed("none of these clients takes part in such a run")

        for client in self.clients:
            client.thread.start()

        self.wait_for_progress()

    def wait_for(self, what: str, is_done: Callable[[Client], bool]) -> None:
        with contextlib.suppress(Failed):
            wait_until(what, lambda: all(is_done(client) or not client.thread.is_alive() for client in self.clients), PATIENCE_SECS, 0.2)

        if stuck := [client.name for client in self.clients if not is_done(client)]:
            raise Failed(f"with all nodes up, waited in vain for {what} of {', '.join(stuck)}")

    def wait_for_progress(self) -> None:
        since = now()
        self.wait_for("progress", lambda client: client.progressed > since)

    def audit(self) -> None:
        """Records the clients' last values, once they are right or have had their time."""
        end = now() + PATIENCE_SECS
        for client in self.clients:
            values = client.last_values()
            while not all(value.is_right for value in values) and now() < end:
                time.sleep(0.5)
                values = client.last_values()

            client.history.values += values

    def stop_writers(self) -> None:
        for client in self.clients:
            client.stop_writing()

        self.wait_for("the last answer", lambda client: client.has_stopped_writing())

    def wait_for_readers(self) -> None:
        self.wait_for("the last message", lambda client: client.has_caught_up())

    def stop(self) -> None:
        for client in self.clients:
            client.stopping.set()

        end = now() + 10
        for client in self.clients:
            if client.thread.is_alive():
                client.thread.join(end - now())

        for client in self.clients:
            client.conclude()
