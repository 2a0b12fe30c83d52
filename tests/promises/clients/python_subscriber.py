"""A subscription of the SDK, with its events `Lagged` and `Resumed`."""

import sinew

from . import Subscriber
from ._python import SdkClient


class SdkSubscriber(SdkClient, Subscriber):
    async def use(self, client: sinew.Client) -> None:
        subscription = await client.subscribe(self.topic)
        async for event in subscription.events():
            if isinstance(event, sinew.Message):
                self.receive(event.text)
            elif isinstance(event, sinew.Lagged):
                self.notice("missed", event.missed)
            else:
                self.notice("gap")


CLIENT = SdkSubscriber
