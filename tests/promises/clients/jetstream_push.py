"""The subscriber of a push consumer."""

import asyncio

from nats.aio.client import Client as Connection

from ..rig.cluster import STREAM
from ._consumer import Consumer


class Push(Consumer):
    async def use(self, connection: Connection) -> None:
        jetstream = connection.jetstream(timeout=self.deadline)
        await self.create(jetstream, push_to="pushed")
        await jetstream.subscribe(self.topics, stream=STREAM, durable=self.kind, cb=self.handle, manual_ack=True)

        while self.goes_on(connection):
            await self.read_ack_floor(jetstream)
            await asyncio.sleep(1)


CLIENT = Push
