"""A JetStream publish, repeated on any node until it is acknowledged."""

import asyncio

from nats.aio.client import Client as Connection

from . import Publisher
from ._nats import TRANSIENT, NatsClient


class JetStream(NatsClient, Publisher):
    roams = True

    async def use(self, connection: Connection) -> None:
        jetstream = connection.jetstream(timeout=self.deadline)
        while self.goes_on(connection):
            write = self.begin_or_repeat()

            try:
                stored = await jetstream.publish(self.topic, write.payload.encode(), headers=self.id_of(write))
            except TRANSIENT as error:
                self.note(error, "write")
            else:
                self.answer(write, "acknowledged", stored.seq)

            await asyncio.sleep(self.pause())


CLIENT = JetStream
