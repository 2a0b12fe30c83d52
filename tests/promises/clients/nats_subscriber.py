"""A core NATS subscriber, which finds what it has missed in a header of its next message."""

import asyncio

from nats.aio.client import Client as Connection
from nats.aio.msg import Msg

from . import RETRY_SECS, Subscriber
from ._nats import NatsClient


class NatsSubscriber(NatsClient, Subscriber):
    async def handle(self, message: Msg) -> None:
        headers = message.headers or {}
        if "Sinew-Gap" in headers:
            self.notice("gap")
        if "Sinew-Missed" in headers:
            self.notice("missed", int(headers["Sinew-Missed"]))

        self.receive(message.data.decode())

    async def use(self, connection: Connection) -> None:
        self.notice("gap")
        await connection.subscribe(self.topic, cb=self.handle)
        while self.goes_on(connection):
            await asyncio.sleep(RETRY_SECS)


CLIENT = NatsSubscriber
