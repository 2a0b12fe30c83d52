"""Takes the same lock as the others of its kind, as the manual says. It stays on its node, to meet a second store there."""

import asyncio
import random

import sinew

from ..history import Grant, now
from ..rig.cluster import LOCKS
from . import Client
from ._python import SdkClient

KEY = "lock"
TTL_SECS = 8
LONGEST_HOLD_SECS = 4
SHARE_LEFT_TO_EXPIRE = 0.1


class Locks(SdkClient, Client):
    async def hold(self, bucket: sinew.Bucket) -> None:
        asked = now()
        try:
            revision = await bucket.put(KEY, self.name, if_revision=0, ttl=TTL_SECS)
        except sinew.WrongRevision:
            self.succeed(asked)
            return

        grant = Grant(self.name, revision, asked, now(), asked + TTL_SECS)
        self.history.grants.append(grant)
        self.succeed(asked)

        if random.random() > SHARE_LEFT_TO_EXPIRE:
            await asyncio.sleep(random.uniform(0, LONGEST_HOLD_SECS))
            grant.released = now()
            await bucket.delete(KEY, if_revision=revision)

    async def use(self, client: sinew.Client) -> None:
        while not self.stopping.is_set():
            try:
                # A new handle creates its bucket if the node knows of none.
                await self.hold(client.bucket(LOCKS))
            except sinew.Error as error:
                self.note(error, "write")

            await asyncio.sleep(self.pause())


CLIENT = Locks
