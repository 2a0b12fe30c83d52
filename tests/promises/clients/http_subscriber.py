"""`GET /sub`, which tells of missed messages with the event `lagged`."""

import json

from . import Subscriber, _http


class Get(Subscriber):
    transient = _http.TRANSIENT

    def work(self) -> None:
        with _http.connect(self) as connection:
            # The heartbeat lets this thread see that it is to stop.
            connection.request("GET", f"/sub/{self.topic}?heartbeat=2s", headers={"Accept": "text/event-stream", **_http.login(self)})
            response = connection.getresponse()
            self.notice("gap")

            while not self.stopping.is_set() and (line := response.readline()).endswith(b"\n"):
                row = json.loads(line.removeprefix(b"data:")) if line.startswith(b"data:") else {}
                if "payload" in row:
                    self.receive(row["payload"])
                elif row.get("event") == "lagged":
                    self.notice("missed" if row.get("missed") else "gap", row.get("missed", 0))


CLIENT = Get
