"""Follows the stream through all faults, and must get each message once and in order."""

import sinew

from ..rig.cluster import STREAM
from . import Reader
from ._python import SdkClient


class Follower(SdkClient, Reader):
    source = "python-durable"
    once_in_order = True

    async def use(self, client: sinew.Client) -> None:
        async for message in await client.stream(STREAM).read("first", filter=self.topics):
            self.receive(message.seq, message.payload)


CLIENT = Follower
