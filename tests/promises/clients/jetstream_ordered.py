"""Reads through each node with an ordered consumer, when the faults are over."""

import asyncio

from nats.aio.client import Client as Connection

from ..history import now
from ..rig.cluster import STREAM
from ..rig.host import PATIENCE_SECS
from . import Reader
from ._nats import NatsClient


class Ordered(NatsClient, Reader):
    source = "jetstream"
    roams = False
    on_ordinary_days = False
    most = None
    once_in_order = True

    def prepare(self) -> None:
        # Each of them must get all messages.
        self.kind = self.name
        super().prepare()

    def work(self) -> None:
        self.progressed = now()
        if not self.has_caught_up():
            asyncio.run(self.connect_and_use())

    async def use(self, connection: Connection) -> None:
        self.reading.messages.clear()
        subscription = await connection.jetstream().subscribe(self.topics, stream=STREAM, ordered_consumer=True)

        while True:
            message = await subscription.next_msg(PATIENCE_SECS)
            self.receive(message.metadata.sequence.stream, message.data)
            if not message.metadata.num_pending:
                return


CLIENT = Ordered
