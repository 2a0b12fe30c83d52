"""Calls any provider of a service that is not idempotent. It also runs one, on a connection that each deployment replaces."""

import asyncio
import random
import threading

import sinew

from ..history import now
from . import Client
from ._python import SdkClient

SERVICE = "wait"
LONGEST_CALL_SECS = 0.5


async def wait(seconds: float) -> None:
    await asyncio.sleep(seconds)


class Service(SdkClient, Client):
    under_faults = False

    def prepare(self) -> None:
        self.deployment = threading.Event()
        self.cluster.deployments.append(self.deployment)

    async def provide(self) -> sinew.Client:
        provider = await self.connect()
        await provider.serve(SERVICE, wait)
        return provider

    async def use(self, client: sinew.Client) -> None:
        provider = await self.provide()
        while not self.stopping.is_set():
            began = now()
            calling = asyncio.create_task(client.call(SERVICE, random.uniform(0, LONGEST_CALL_SECS)))
            if self.deployment.is_set():
                old = provider
                provider = await self.provide()
                await old.close()
                self.deployment.clear()

            try:
                await calling
                self.succeed(began)
            except sinew.Error as error:
                self.note(error, "call")

            await asyncio.sleep(self.pause())

        await provider.close()


CLIENT = Service
