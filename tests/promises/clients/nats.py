"""A core NATS publish. The PONG behind it shows that the node has read it."""

import asyncio

from nats.aio.client import Client as Connection

from . import DEADLINE_SECS, Publisher
from ._nats import NatsClient


class Core(NatsClient, Publisher):
    async def use(self, connection: Connection) -> None:
        while self.goes_on(connection):
            write = self.begin()
            self.answer(write, "unknown")
            await connection.publish(self.topic, write.payload.encode())

            # The library writes a PING at once, and so ahead of a message that still waits in its buffer.
            await connection.flush(DEADLINE_SECS)
            await connection.flush(DEADLINE_SECS)
            self.answer(write, "taken")

            await asyncio.sleep(self.pause())


CLIENT = Core
