"""A live subscriber to the devices' statuses, which stays on its node and gets no retained values."""

import asyncio

from nats.aio.client import Client as Connection
from nats.aio.msg import Msg

from ..history import now
from . import RETRY_SECS
from ._dashboard import PREFIXES, Dashboard
from ._nats import NatsClient


class LiveDashboard(NatsClient, Dashboard):
    async def handle(self, message: Msg) -> None:
        self.show(message.subject, message.data)

    async def use(self, connection: Connection) -> None:
        # Without a connection it was no subscriber.
        self.shown.clear()
        for prefix in PREFIXES:
            await connection.subscribe(f"{prefix}.>", cb=self.handle)
        await connection.flush()

        while self.goes_on(connection):
            self.succeed(now())
            await asyncio.sleep(RETRY_SECS)


CLIENT = LiveDashboard
