"""Gets and puts the same keys as the others of its kind. Every other put names the revision that it has read."""

import asyncio
import itertools
import random

import sinew

from ..history import KeyOperation, now
from ..rig.cluster import BUCKET
from . import Client
from ._python import SdkClient

KEYS = ["a", "b"]
# No two puts have the same value, so a value names its put.
VALUES = itertools.count(1)


class Keys(SdkClient, Client):
    roams = True

    async def get(self, bucket: sinew.Bucket, key: str) -> int | None:
        began = now()
        try:
            entry = await bucket.get(key)
        except sinew.Error as error:
            self.note(error, "read")
            return None

        revision = entry.revision if entry else 0
        self.history.key_operations.append(KeyOperation(key, began, now(), "read", int(entry.text) if entry else 0, revision))
        return revision

    async def put(self, bucket: sinew.Bucket, key: str, condition: int | None) -> None:
        put = KeyOperation(key, now(), now(), "unknown", next(VALUES), condition=condition)
        self.history.key_operations.append(put)

        try:
            put.revision = await bucket.put(key, put.value, if_revision=condition)
            put.result = "acknowledged"
            self.succeed(put.began)
        except sinew.WrongRevision as error:
            put.revision = error.current
            put.result = "conflict"
        except sinew.Error as error:
            self.note(error, "write")
            put.result = "refused" if error.executed == "no" else "unknown"

        put.ended = now()

    async def use(self, client: sinew.Client) -> None:
        bucket = client.bucket(BUCKET)
        is_conditional = itertools.cycle([False, True])
        while not self.stopping.is_set():
            key = random.choice(KEYS)
            revision = await self.get(bucket, key)
            await asyncio.sleep(self.pause())
            await self.put(bucket, key, revision if next(is_conditional) else None)


CLIENT = Keys
