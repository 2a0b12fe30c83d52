"""`publish_acked`, where a complete report is the acknowledgement."""

import sinew

from . import Publisher
from ._python import SdkClient


class Acked(SdkClient, Publisher):
    async def use(self, client: sinew.Client) -> None:
        for write in self.writes():
            try:
                report = await client.publish_acked(self.topic, write.payload, timeout=self.deadline)
            except sinew.Error as error:
                self.note(error, "write")
            else:
                self.answer(write, "acknowledged" if report.complete else "unknown")
                if not report.complete:
                    self.note(repr(report), "write")


CLIENT = Acked
