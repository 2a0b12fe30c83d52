"""A core NATS publish. The PONG behind it shows that the node has read it."""

import asyncio

from nats.aio.client import Client as Connection

from . import Publisher
from ._nats import NatsClient


class Core(NatsClient, Publisher):
    async def use(self, connection: Connection) -> None:
        while self.goes_on(connection):
            write = self.begin()
            self.answer(write, "unknown")
            # An id sends a message another way through the node, where it must keep its place.
            await connection.publish(self.topic, write.payload.encode(), headers=self.id_of(write) if write.number % 4 == 3 else None)

            # The library writes a PING at once, and so ahead of a message that still waits in its buffer.
            await connection.flush(self.deadline)
            await connection.flush(self.deadline)
            self.answer(write, "taken")

            await asyncio.sleep(self.pause())


CLIENT = Core
