"""Pushes jobs of mixed durations, and keeps worker processes running, each on another node."""

import asyncio
import json
import math
import pathlib
import random
import signal
import sys
import threading

import sinew
from suite.process import Failed, Process

from ..history import START, Execution, Job, Jobs, now
from ..rig.host import PATIENCE_SECS
from . import Client
from ._python import SdkClient

WORKERS = 2
ACK_WAIT_SECS = 6
# Further attempts would come only after 5 s, 30 s and 2 min.
QUEUES: dict[str, dict[str, object]] = {
    "ordered": {"ack_wait": ACK_WAIT_SECS, "max_deliveries": 3, "order_by": "key"},
    "once": {"ack_wait": ACK_WAIT_SECS, "max_deliveries": 1},
}
KEYS = 12
# Seconds, and their weights. The quick jobs make the workers prefetch, and the longest needs renewals.
DURATIONS = {0.0: 85, 0.3: 10, 1.5: 4, ACK_WAIT_SECS + 1: 1}
BURST = 12
MOST_UNFINISHED = 36


class Worker:
    """Reads a process's output into the history."""

    def __init__(self, process: Process, jobs: Jobs) -> None:
        self.process = process
        self.jobs = jobs
        self.read_bytes = 0
        self.runners = 0
        self.running: dict[tuple[str, int], Execution] = {}
        self.executions: list[Execution] = []

    def read(self) -> None:
        with open(self.process.out.name, "rb") as output:
            output.seek(self.read_bytes)
            lines = [line for line in output if line.endswith(b"\n")]
        self.read_bytes += sum(map(len, lines))

        for line in lines:
            match json.loads(line):
                case [at, "began", queue, seq]:
                    self.running[queue, seq] = Execution(queue, seq, at - START)
                    self.executions.append(self.running[queue, seq])
                    self.jobs.executions.append(self.running[queue, seq])
                case [at, "ended", queue, seq]:
                    self.running.pop((queue, seq)).ended = at - START
                case [at, "disconnected"]:
                    self.jobs.outages.append(at - START)
                case [_, "ready"]:
                    self.runners += 1


class JobQueues(SdkClient, Client):
    roams = True
    most = 1

    def prepare(self) -> None:
        self.jobs = self.history.jobs
        self.unfinished: list[Job] = []
        self.workers: dict[int, Worker] = {}
        self.deployment = threading.Event()
        self.cluster.deployments.append(self.deployment)
        # Those that a deployment has told to stop.
        self.leaving: list[Worker] = []

    def start_worker(self, number: int) -> None:
        servers = ",".join(host.server for host in self.hosts(skip=number))
        package = pathlib.Path(sinew.__file__).parents[1]
        script = pathlib.Path(__file__).with_name("_job_worker.py")

        # -P keeps the other clients' files from hiding modules such as `http`.
        command = ["env", f"PYTHONPATH={package}", sys.executable, "-P", script, servers, self.jobs.handlers, json.dumps(QUEUES)]
        command.append(json.dumps(self.options(PATIENCE_SECS)))
        self.cluster.workers[number] = self.cluster.run.start(command)
        self.workers[number] = Worker(self.cluster.workers[number], self.jobs)

    def deploy(self) -> None:
        """Takes the next step, without waiting."""
        if not self.leaving:
            for number, worker in self.workers.items():
                self.leaving.append(worker)
                self.start_worker(number)
                worker.process.signal("SIGTERM")
        elif all(worker.process.child.poll() is not None for worker in self.leaving):
            for worker in self.leaving:
                worker.process.end(0)
                worker.read()
            self.leaving.clear()
            self.deployment.clear()

    def tend_workers(self) -> None:
        if self.deployment.is_set():
            self.deploy()

        for number, worker in self.workers.items():
            code = worker.process.child.poll()
            worker.read()
            if code == -signal.SIGKILL:
                self.start_worker(number)
            elif code is not None:
                raise Failed(f"a worker has ended with {code}: {worker.process.complaint()}")

    async def push(self, queue: sinew.Queue) -> None:
        key = f"k{random.randrange(KEYS)}" if "order_by" in QUEUES[queue.name] else None
        [seconds] = random.choices(list(DURATIONS), list(DURATIONS.values()))

        sent = now()
        try:
            stored = await queue.push(seconds, key=key)
        except sinew.Error as error:
            self.jobs.outages.append(sent)
            self.note(error, "write")
        else:
            self.jobs.pushed.append(Job(queue.name, stored.seq, key, sent))
            self.unfinished.append(self.jobs.pushed[-1])

    async def take_stock(self, client: sinew.Client) -> None:
        began = now()
        try:
            dead = {(name, letter.source[1]) for name in QUEUES for letter in await client.dead_letters(name).list() if letter.source}
        except sinew.Error as error:
            self.jobs.outages.append(began)
            self.note(error, "read")
            dead = set()

        for job in self.jobs.pushed:
            if (job.queue, job.seq) in dead:
                job.buried = min(job.buried, now())

        self.tend_workers()
        finished = {(run.queue, run.seq) for run in self.jobs.executions if run.ended < math.inf}
        are_ready = all(worker.runners == len(QUEUES) for worker in self.workers.values())
        for job in self.unfinished:
            if are_ready and (job.queue, job.seq) in finished:
                self.succeed(max(job.sent, self.progressed))
        self.unfinished = [job for job in self.unfinished if (job.queue, job.seq) not in finished and job.buried == math.inf]

    async def is_drained(self, queues: list[sinew.Queue]) -> bool:
        try:
            return not self.unfinished and not any([(await queue.info()).messages for queue in queues])
        except sinew.Error:
            return False

    async def use(self, client: sinew.Client) -> None:
        queues = [client.queue(name) for name in QUEUES]
        for number in range(WORKERS):
            self.start_worker(number)

        while not self.stopping.is_set():
            queue = random.choice(queues)
            burst = BURST if len(self.unfinished) < MOST_UNFINISHED else 0
            await asyncio.gather(*(self.push(queue) for _ in range(burst)))
            await asyncio.sleep(2 * self.pause())
            await self.take_stock(client)

        deadline = now() + PATIENCE_SECS - 10
        while not await self.is_drained(queues) and now() < deadline:
            await asyncio.sleep(0.5)
            await self.take_stock(client)

        # A job that has finished can still have been buried, if its acknowledgement was lost.
        await self.take_stock(client)
        if now() >= deadline and not self.unfinished:
            raise Failed("finished jobs are still in their queues")


CLIENT = JobQueues
