"""Provides a service on its node, and calls all providers. Only a call that all have answered counts as progress."""

import asyncio
from typing import Any

import sinew

from ..history import Call, now
from . import DEADLINE_SECS, Client
from ._python import SdkClient

SERVICE = "where"


class Calls(SdkClient, Client):
    on_ordinary_days = False

    def options(self, deadline: float) -> dict[str, Any]:
        """The check tells callers and providers by their nodes, so the client must not move to a node that it has learned of."""
        return {**super().options(deadline), "discover_servers": False}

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
        async with client.serve(SERVICE, self.where):
            while not self.stopping.is_set():
                try:
                    await self.call(client)
                except sinew.Error as error:
                    self.note(error)

                await asyncio.sleep(self.pause())


CLIENT = Calls
