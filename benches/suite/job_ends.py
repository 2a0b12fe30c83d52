"""The programs of `benches/sdks/jobs`: SYSTEM ADDRESS COUNT CONCURRENCY, and `push` or `work`."""

import asyncio
import importlib
import sys
import time
from typing import Any

SYSTEM, ADDRESS = sys.argv[1:3]
COUNT, CONCURRENCY = map(int, sys.argv[3:5])
PUSHES = sys.argv[5] == "push"

# Only the one that is measured gets loaded.
library: Any = importlib.import_module(SYSTEM.partition("-")[0])
started: dict[int, float] = {}


def job(number: int) -> None:
    started[number] = time.monotonic()
    if len(started) == COUNT:
        print("rate", (COUNT - 1) / (max(started.values()) - min(started.values())), "jobs/s", flush=True)


async def sinew_asyncio() -> None:
    async def handler(number: int) -> None:
        job(number)

    async with library.connect(ADDRESS) as client:
        await client.queue("jobs").run(handler, concurrency=CONCURRENCY)


def sinew() -> None:
    if SYSTEM == "sinew-asyncio" and not PUSHES:
        return asyncio.run(sinew_asyncio())

    queue = library.blocking.connect(ADDRESS).queue("jobs")
    if PUSHES:
        for receipt in [queue.send(number) for number in range(COUNT)]:
            receipt.wait()
    elif SYSTEM == "sinew-thread":
        queue.run(job, concurrency=CONCURRENCY)
    elif SYSTEM == "sinew-with":
        for delivery in queue.work():
            with delivery:
                job(delivery.json(int))
    else:
        for delivery in queue.work():
            job(delivery.json(int))
            delivery.ack(wait=False)


def celery() -> None:
    app = library.Celery(broker=ADDRESS)
    app.conf.update(task_acks_late=True, task_ignore_result=True, worker_prefetch_multiplier=500, worker_redirect_stdouts=False)
    task = app.task(name="job")(job)
    if PUSHES:
        for number in range(COUNT):
            task.delay(number)
    else:
        app.worker_main(["worker", "--pool=solo", "--without-gossip", "--without-mingle", "--without-heartbeat"])


async def arq() -> None:
    async def handler(_context: object, number: int) -> None:
        job(number)

    pool = await library.create_pool(library.connections.RedisSettings.from_dsn(ADDRESS))
    if PUSHES:
        for number in range(COUNT):
            await pool.enqueue_job("job", number)
    else:
        # With its default of 0.5 s between polls, it would run 200 jobs a second.
        functions = [library.func(handler, name="job")]
        await library.Worker(functions, redis_pool=pool, max_jobs=CONCURRENCY, poll_delay=0, keep_result=0, handle_signals=False).async_run()


if SYSTEM == "arq":
    asyncio.run(arq())
elif SYSTEM == "celery":
    celery()
else:
    sinew()
