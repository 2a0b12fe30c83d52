"""A worker process of `python-jobs`. It prints what it does as lines of JSON, with times by the monotonic clock.

Arguments: the servers, the handlers for each queue, and as JSON the options of each queue and of the client.
"""

import asyncio
import json
import signal
import sys
import time
from typing import Any

import sinew


def tell(*fields: object) -> None:
    print(json.dumps([time.monotonic(), *fields]), flush=True)


async def work(client: sinew.Client, queue: str, options: dict[str, Any]) -> sinew.Runner:
    async def handle(seconds: float, job: sinew.Attempt) -> None:
        tell("began", queue, job.seq)
        await asyncio.sleep(seconds)
        tell("ended", queue, job.seq)

    runner = await client.queue(queue).runner(handle, **options)
    tell("ready")
    return runner


async def report_disconnects(events: sinew.Feed[sinew.ConnectionEvent]) -> None:
    async for event in events:
        if event.kind == "disconnected":
            tell("disconnected")


async def main(servers: str, handlers: str, queues: str, connecting: str) -> None:
    client = await sinew.connect(servers, **json.loads(connecting))
    reporting = asyncio.create_task(report_disconnects(client.events()))
    runners = [await work(client, queue, {**options, "concurrency": int(handlers)}) for queue, options in json.loads(queues).items()]

    def stop() -> None:
        for runner in runners:
            runner.stop()

    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop)
    await asyncio.gather(*(runner.wait_closed() for runner in runners))
    reporting.cancel()
    await client.close()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
