"""A plain `publish`. The `flush` behind it shows that the node has read it."""

import sinew

from . import Publisher
from ._python import SdkClient


class Fire(SdkClient, Publisher):
    async def use(self, client: sinew.Client) -> None:
        for write in self.writes():
            try:
                await client.publish(self.topic, write.payload)
                await client.flush()
            except sinew.Error as error:
                self.note(error)
            else:
                self.answer(write, "taken")


CLIENT = Fire
