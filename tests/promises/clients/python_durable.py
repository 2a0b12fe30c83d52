"""`send_durable` on any node, without waiting for the messages before."""

import asyncio

import sinew

from ..history import Write
from . import Publisher
from ._python import SdkClient


class Durable(SdkClient, Publisher):
    roams = True

    def fail(self, write: Write, error: sinew.Error) -> None:
        self.note(error, "write")
        self.answer(write, "refused" if error.executed == "no" else "unknown")

    async def wait(self, write: Write, receipt: sinew.Receipt) -> None:
        try:
            self.answer(write, "acknowledged", (await receipt.wait()).seq)
        except sinew.Error as error:
            self.fail(write, error)

    async def use(self, client: sinew.Client) -> None:
        async with asyncio.TaskGroup() as waiting:
            while not self.stopping.is_set():
                write = self.begin()
                write.always_in_order = True
                try:
                    waiting.create_task(self.wait(write, await client.send_durable(self.topic, write.payload)))
                except sinew.Error as error:
                    self.fail(write, error)

                await asyncio.sleep(self.pause())


CLIENT = Durable
