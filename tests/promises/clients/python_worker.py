"""The worker of a consumer, which must get each message at least once."""

import sinew

from ..rig.cluster import STREAM
from . import Reader
from ._python import SdkClient


class Worker(SdkClient, Reader):
    source = "python-durable"

    async def use(self, client: sinew.Client) -> None:
        async for job in await client.stream(STREAM).consume(self.kind, filter=self.topics, ack_wait=3):
            self.receive(job.seq, job.payload)
            await job.ack(wait=False)


CLIENT = Worker
