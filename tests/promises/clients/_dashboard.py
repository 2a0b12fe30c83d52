"""What the subscribers to the devices' statuses share. After each event all devices are connected, so none may be shown offline."""

from ..history import Status, Value, now
from ..rig.cluster import STATUS
from . import Client

LIVE_STATUS = "presence"
PREFIXES = (STATUS, LIVE_STATUS)


class Dashboard(Client):
    source = "mqtt-will-live"
    on_ordinary_days = False

    def prepare(self) -> None:
        # By topic.
        self.shown: dict[str, Status] = {}

    def show(self, topic: str, payload: bytes | bytearray) -> None:
        self.shown[topic] = Status.of(topic, payload.decode(), now())

    def stop_writing(self) -> None:
        """The devices die at the end."""
        self.stopping.set()

    def last_values(self) -> list[Value]:
        shown = [] if self.stopping.is_set() else list(self.shown.values())
        return [Value(status.device, f"{self.name}, of connection {status.connection} at {status.at:.1f} s", now(), "online", status.state) for status in shown]
