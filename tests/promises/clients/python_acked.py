"""`publish_acked`, where a complete report is the acknowledgement."""

import sinew

from . import DEADLINE_SECS, Publisher
from ._python import SdkClient


class Acked(SdkClient, Publisher):
    async def use(self, client: sinew.Client) -> None:
        for write in self.writes():
            try:
                report = await client.publish_acked(self.topic, write.payload, timeout=DEADLINE_SECS)
            except sinew.Error as error:
                self.note(error)
            else:
                self.answer(write, "acknowledged" if report.complete else "unknown")


CLIENT = Acked
