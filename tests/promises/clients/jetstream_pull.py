"""The only worker of a pull consumer."""

import asyncio

from nats.aio.client import Client as Connection

from ..rig.cluster import STREAM
from ._consumer import Consumer
from ._nats import TRANSIENT


class Pull(Consumer):
    batch = 100

    async def use(self, connection: Connection) -> None:
        jetstream = connection.jetstream(timeout=self.deadline)
        await self.create(jetstream)
        subscription = await jetstream.pull_subscribe_bind(self.kind, STREAM)

        while self.goes_on(connection):
            try:
                await self.read_ack_floor(jetstream)
                for message in await subscription.fetch(self.batch, self.deadline):
                    await self.handle(message)
            except TRANSIENT as error:
                self.note(error, None if isinstance(error, TimeoutError) else "read")

            # Lets messages gather, so that a kill finds some in progress.
            await asyncio.sleep(self.pause())


CLIENT = Pull
