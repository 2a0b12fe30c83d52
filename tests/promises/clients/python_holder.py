"""Holds a lock of its own for the whole run."""

import asyncio

import sinew

from ..history import now
from . import RETRY_SECS, Client
from ._python import SdkClient

# A third of the default, so that more renewals meet an event.
TTL_SECS = 10


class Holder(SdkClient, Client):
    under_faults = False

    async def use(self, client: sinew.Client) -> None:
        while not self.stopping.is_set():
            try:
                async with client.lock(self.name, ttl=TTL_SECS) as lock:
                    while lock.held and not self.stopping.is_set():
                        self.succeed(now())
                        await asyncio.sleep(1)
            except sinew.Error as error:
                self.note(error, "lock")
                await asyncio.sleep(RETRY_SECS)


CLIENT = Holder
