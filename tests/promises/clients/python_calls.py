"""Provides a service, and calls all providers. With a login, the SDK moves it to other nodes. Only a call that all have answered counts as progress."""

import asyncio

import sinew

from ..history import Attachment, Call, now
from . import DEADLINE_SECS, Client
from ._python import SdkClient

SERVICE = "where"
# Only the text of the event tells a drain from another end of the connection.
DRAINING = "the node is shutting down"


class Calls(SdkClient, Client):
    on_ordinary_days = False

    def prepare(self) -> None:
        self.attachments = self.history.attachments.setdefault(self.host.name, [])

    def attach(self, client: sinew.Client) -> None:
        self.detach(was_drained=False)
        if connection := client.connection:
            self.attachments.append(Attachment(connection.node, now()))

    def detach(self, was_drained: bool) -> None:
        if self.attachments and self.attachments[-1].ended > now():
            self.attachments[-1].ended = now()
            self.attachments[-1].was_drained = was_drained

    async def follow_connection(self, client: sinew.Client) -> None:
        events = client.events()
        self.attach(client)

        async for event in events:
            if event.kind == "connected":
                self.attach(client)
            elif event.kind == "disconnected":
                self.detach(was_drained=DRAINING in event.text)

    async def where(self, _: bytes) -> str:
        return self.host.name

    async def call(self, client: sinew.Client) -> None:
        began = now()
        answers = [answer async for answer in client.gather(SERVICE, result=str, timeout=DEADLINE_SECS)]

        answered = [answer.result for answer in answers if not answer.error]
        failed = [answer.node for answer in answers if answer.error]
        self.history.calls.append(Call(self.host.name, began, now(), answered, failed))
        if len(set(answered)) == len(self.cluster.everyone):
            self.succeed(began)

    async def use(self, client: sinew.Client) -> None:
        async with asyncio.TaskGroup() as tasks, client.serve(SERVICE, self.where):
            following = tasks.create_task(self.follow_connection(client))

            while not self.stopping.is_set():
                try:
                    await self.call(client)
                except sinew.Error as error:
                    self.note(error)

                await asyncio.sleep(self.pause())

            following.cancel()


CLIENT = Calls
