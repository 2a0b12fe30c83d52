"""Gets a key and lists the streams, through the balancer."""

import itertools

from ..history import now
from ..rig.cluster import BUCKET
from . import Client, _http

KEY = f"/kv/{BUCKET}/page"


class Get(Client):
    under_faults = False
    most = 2
    transient = _http.TRANSIENT
    interrupted = "read"

    def work(self) -> None:
        requests = itertools.chain([("PUT", KEY, "x")], itertools.cycle([("GET", KEY, None), ("GET", "/streams", None)]))
        with _http.connect(self) as connection:
            while not self.stopping.wait(self.pause()):
                began = now()
                if _http.ask(self, connection, *next(requests)):
                    self.succeed(began)


CLIENT = Get
