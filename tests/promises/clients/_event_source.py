"""What a browser's `EventSource` does, but each connection goes to the next node."""

import http
import json
from collections.abc import Iterator
from typing import Any

from ..history import Violation, now
from . import Client, _http


class EventSource:
    def __init__(self, client: Client, pattern: str) -> None:
        self.client = client
        # The heartbeat lets a quiet connection end in time.
        self.path = f"/sub/{pattern}?from=first&heartbeat=1s"
        self.position: dict[str, str] = {}

    def read(self, secs: float) -> Iterator[dict[str, Any]]:
        """Resumes, and yields the data of each event."""
        client = self.client
        client.move_on()

        with _http.connect(client) as connection:
            connection.request("GET", self.path, headers={"Accept": "text/event-stream", **self.position, **_http.login(client)})
            response = connection.getresponse()
            if response.status != http.HTTPStatus.OK:
                self.refused(response.status, response.read().decode())
                return

            end = now() + secs
            fields: dict[str, str] = {}
            while now() < end and (line := response.readline().decode()).endswith("\n"):
                if line.strip():
                    name, _, value = line.partition(":")
                    fields[name] = value.strip()
                    continue

                # Only a complete event moves the position.
                if "id" in fields:
                    self.position = {"Last-Event-ID": fields["id"]}
                if fields.get("data"):
                    yield json.loads(fields["data"])
                fields = {}

    def refused(self, status: int, text: str) -> None:
        client = self.client
        client.note(f"{status} {text}", "read")
        if status in (http.HTTPStatus.BAD_REQUEST, http.HTTPStatus.CONFLICT):
            client.history.failures.append(Violation(client.name, "a valid position was refused", now(), f"{self.position} on {client.ip}: {text}"))
