"""A worker process of `python-jobs`. It prints what it does as lines of JSON, with times by the monotonic clock.

Arguments: the servers, the handlers for each queue, and the options of each queue as JSON.
"""

import asyncio
import json
import sys
import time
from typing import Any

import sinew


def tell(*fields: object) -> None:
    print(json.dumps([time.monotonic(), *fields]), flush=True)


async def work(client: sinew.Client, queue: str, options: dict[str, Any]) -> None:
    async def handle(seconds: float, job: sinew.Attempt) -> None:
        tell("began", queue, job.seq)
        await asyncio.sleep(seconds)
        tell("ended", queue, job.seq)

    runner = await client.queue(queue).runner(handle, **options)
    tell("ready")
    await runner.wait_closed()


async def report_disconnects(events: sinew.Feed[sinew.ConnectionEvent]) -> None:
    async for event in events:
        if event.kind == "disconnected":
            tell("disconnected")


async def main(servers: str, handlers: str, queues: str) -> None:
    client = await sinew.connect(servers, wait=True, stream_timeout=90, max_reconnect_delay=0.5)
    runners = [work(client, queue, {**options, "concurrency": int(handlers)}) for queue, options in json.loads(queues).items()]
    await asyncio.gather(report_disconnects(client.events()), *runners)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
