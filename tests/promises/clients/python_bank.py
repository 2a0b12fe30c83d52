"""Orders transfers between accounts, and keeps the processes running that book them in transactions."""

import asyncio
import json
import pathlib
import random
import signal
import sys

import sinew
from suite.process import Failed

from ..history import now
from ..rig.cluster import TELLER_ACK_WAIT_SECS
from ..rig.host import PATIENCE_SECS
from . import Client
from ._python import SdkClient

TELLERS = 2
ACCOUNTS = "abcde"
MOST_WAITING = 4


class Transfers(SdkClient, Client):
    roams = True
    most = 1

    def prepare(self) -> None:
        self.bank = self.history.bank
        self.errors_seen = dict.fromkeys(range(TELLERS), 0)

    def start_teller(self, number: int) -> None:
        servers = ",".join(host.server for host in self.hosts(skip=number))
        package = pathlib.Path(sinew.__file__).parents[1]
        script = pathlib.Path(__file__).with_name("_teller.py")
        running = {"concurrency": 2, "max_deliveries": 1000, "ack_wait": None if self.history.is_ordinary else TELLER_ACK_WAIT_SECS}

        command = ["env", f"PYTHONPATH={package}", sys.executable, "-P", script, servers, json.dumps(running), json.dumps(self.options(PATIENCE_SECS))]
        self.cluster.tellers[number] = self.cluster.run.start(command)
        self.errors_seen[number] = 0

    def tend_tellers(self) -> None:
        for number, teller in self.cluster.tellers.items():
            for error in teller.text(teller.out).splitlines()[self.errors_seen[number] :]:
                self.errors_seen[number] += 1
                self.note(error, "write")

            code = teller.child.poll()
            if code == -signal.SIGKILL:
                self.start_teller(number)
            elif code is not None:
                raise Failed(f"a teller has ended with {code}: {teller.complaint()}")

    async def order(self, queue: sinew.Queue) -> None:
        jobs = await queue.jobs(limit=1000)
        for seq in self.bank.ordered.keys() - {job.seq for job in jobs}:
            if self.bank.ordered[seq] > self.progressed:
                self.succeed(self.bank.ordered[seq])

        if sum(job.state == "waiting" for job in jobs) < MOST_WAITING:
            payer, payee = random.sample(ACCOUNTS, 2)
            amount = random.randint(1, 1000)
            sent = now()
            stored = await queue.push({payer: -amount, payee: amount})
            self.bank.ordered[stored.seq] = sent

    async def audit(self, client: sinew.Client) -> bool:
        """Returns whether all was read without a booking in between."""
        bookings = client.stream("bookings")
        async with bookings.read(follow=False) as reader:
            self.bank.bookings = [booking.json() async for booking in reader]

        self.bank.open = [job.seq for job in await client.queue("transfers").jobs(limit=1000)]
        self.bank.balances = {name: int(entry.text) for name in ACCOUNTS if (entry := await client.bucket("accounts").get(name))}
        return (await bookings.info()).messages == len(self.bank.bookings)

    async def use(self, client: sinew.Client) -> None:
        queue = client.queue("transfers")
        while not self.stopping.is_set():
            try:
                if not self.cluster.tellers:
                    await client.stream("bookings").create()
                    for number in range(TELLERS):
                        self.start_teller(number)
                await self.order(queue)
            except sinew.Error as error:
                self.note(error, "write")

            self.tend_tellers()
            await asyncio.sleep(0.2 + self.pause())

        for teller in self.cluster.tellers.values():
            teller.child.kill()

        while not self.bank.is_audited:
            try:
                self.bank.is_audited = await self.audit(client)
            except sinew.Error as error:
                self.note(error, "read")
                await asyncio.sleep(0.5)


CLIENT = Transfers
