"""A JetStream publish, repeated with its id on any node until it is acknowledged."""

import asyncio

from nats.aio.client import Client as Connection

from ..history import Write
from . import DEADLINE_SECS, Publisher
from ._nats import TRANSIENT, NatsClient


class JetStream(NatsClient, Publisher):
    roams = True
    unanswered: Write | None = None

    async def use(self, connection: Connection) -> None:
        jetstream = connection.jetstream(timeout=DEADLINE_SECS)
        while self.goes_on(connection):
            write = self.unanswered or self.begin()
            self.unanswered = write

            try:
                stored = await jetstream.publish(self.topic, write.payload.encode(), headers={"Nats-Msg-Id": write.payload})
            except TRANSIENT as error:
                self.note(error)
            else:
                self.answer(write, "acknowledged", stored.seq)
                self.unanswered = None

            await asyncio.sleep(self.pause())


CLIENT = JetStream
