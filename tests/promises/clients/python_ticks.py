"""Reads the jobs of a schedule, which it sets again and again, as a program does at each start."""

import asyncio

import sinew

from ..history import TICK_SECS, Tick, now
from . import Client
from ._python import SdkClient

QUEUE = "ticks"


class Ticks(SdkClient, Client):
    roams = True
    most = 1

    async def use(self, client: sinew.Client) -> None:
        queue = client.queue(QUEUE)
        ticks = self.history.ticks
        while not self.stopping.is_set():
            try:
                await queue.schedule("beat", every=TICK_SECS)
                while job := await client.stream(QUEUE).get(len(ticks) + 1):
                    ticks.append(Tick(job.seq, job.headers["Sinew-Tick"], now(), int(job.headers.get("Sinew-Ticks", "1"))))
                    self.succeed(now())
            except sinew.Error as error:
                self.note(error, "write")

            await asyncio.sleep(0.7)


CLIENT = Ticks
