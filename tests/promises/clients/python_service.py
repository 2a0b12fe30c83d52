"""Calls any provider of a service that is not idempotent. It also runs one, in a process that each deployment replaces by SIGTERM."""

import asyncio
import json
import pathlib
import random
import re
import sys
import threading
import uuid

import sinew
from suite.process import Process

from ..history import now
from ..rig.host import PATIENCE_SECS
from . import Client
from ._python import SdkClient

SERVICE = "wait"
LONGEST_CALL_SECS = 0.5


class Service(SdkClient, Client):
    under_faults = False

    def prepare(self) -> None:
        self.deployment = threading.Event()
        self.cluster.deployments.append(self.deployment)

    def start_provider(self) -> Process:
        package = pathlib.Path(sinew.__file__).parents[1]
        script = pathlib.Path(__file__).with_name("_provider.py")
        arguments = [SERVICE, ",".join(self.servers()), json.dumps(self.options(self.deadline))]

        provider: Process = self.cluster.run.start(["env", f"PYTHONPATH={package}", sys.executable, "-P", script, *arguments])
        provider.wait_for("^ready", PATIENCE_SECS)
        return provider

    def record_runs(self, provider: Process) -> None:
        self.history.call_runs.extend(re.findall(r"^ran (.*)\n", provider.text(provider.out), re.MULTILINE))

    def deploy(self, provider: Process) -> None:
        """Replaces the provider at each deployment. The last one stays for the other callers."""
        while not self.stopping.wait(0.1):
            if self.deployment.is_set():
                old = provider
                provider = self.start_provider()
                old.signal("SIGTERM")
                old.end(PATIENCE_SECS)
                self.record_runs(old)
                self.deployment.clear()

        self.record_runs(provider)

    async def use(self, client: sinew.Client) -> None:
        provider = await asyncio.to_thread(self.start_provider)
        deploying = asyncio.create_task(asyncio.to_thread(self.deploy, provider))
        while not deploying.done():
            began = now()
            try:
                await client.call(SERVICE, (uuid.uuid4().hex, random.uniform(0, LONGEST_CALL_SECS)))
                self.succeed(began)
            except sinew.Error as error:
                self.note(error, "call")

            await asyncio.sleep(self.pause())

        await deploying


CLIENT = Service
