"""What the clients on the Python package, and so on the Rust SDK, share."""

import abc
import asyncio
import contextlib
import logging

import sinew

from ..rig.host import PATIENCE_SECS
from . import DEADLINE_SECS, Client

# Lost connections are expected here, and the history has what follows from them.
logging.getLogger("sinew").setLevel(logging.CRITICAL)


class SdkClient(Client):
    """It connects once: the SDK must get over every fault by itself."""

    @abc.abstractmethod
    async def use(self, client: sinew.Client) -> None: ...

    def work(self) -> None:
        asyncio.run(self.connect_and_use())

    async def connect_and_use(self) -> None:
        servers = [host.server for host in self.hosts]
        deadline = PATIENCE_SECS if self.source else DEADLINE_SECS
        client = await sinew.connect(servers, name=self.name, wait=True, stream_timeout=deadline, max_reconnect_delay=0.5)

        # A publisher ends after its last answer, but a reader would wait for ever.
        task = asyncio.create_task(self.use(client))
        while not task.done() and not (self.source and self.stopping.is_set()):
            await asyncio.wait([task], timeout=1)

        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        with contextlib.suppress(sinew.Error):
            await client.close()
