"""The programs of `benches/services/pool`: SYSTEM `work` ADDRESS, or SYSTEM `call` FILE ADDRESS...

A worker prints the number of each call that it runs. The caller reads the calls from FILE, and prints their outcomes as JSON.
A call is its arrival and its work in seconds. If a priority follows, the call has that priority and the default deadline.
"""

import asyncio
import importlib
import json
import pathlib
import sys
import time
from typing import Any

SYSTEM, ROLE = sys.argv[1:3]
NAME = "pool"
# So long that a slow call is measured instead of failing.
DEADLINE_SECS = 120

# Only the one that is measured gets loaded.
library: Any = importlib.import_module(SYSTEM)


async def execute(argument: bytes) -> bytes:
    number, secs = argument.split()
    print("ran", int(number), flush=True)
    await asyncio.sleep(float(secs))
    return number


async def work(address: str) -> None:
    async def respond(message: Any) -> None:
        await message.respond(await execute(message.data))

    client = await library.connect(address)
    if SYSTEM == "sinew":
        await client.serve(NAME, execute, concurrency=1)
    else:
        # nats-py runs the callbacks of a subscription one at a time.
        await client.subscribe(NAME, queue=NAME, cb=respond)
        await client.flush()

    print("ready", flush=True)
    await asyncio.Event().wait()


async def call(client: Any, number: int, due: float, secs: float, priority: int | None = None) -> float | str:
    """The response time, or else the error. The time counts from `due`, so a caller that falls behind hides nothing."""
    argument = f"{number} {secs}".encode()
    try:
        if priority is not None:
            answer = await client.call(NAME, argument, priority=priority)
        elif SYSTEM == "sinew":
            answer = await client.call(NAME, argument, timeout=DEADLINE_SECS)
        else:
            answer = (await client.request(NAME, argument, timeout=DEADLINE_SECS)).data
    except Exception as error:
        return repr(error)

    return time.monotonic() - due if answer == b"%d" % number else f"call {number} got the answer {answer!r}"


async def call_all(file: str, *addresses: str) -> None:
    """Makes each call at its time, whether or not the earlier calls have been answered. The connections take turns."""
    calls = json.loads(pathlib.Path(file).read_text())
    clients = [await library.connect(address) for address in addresses]

    start = time.monotonic()
    tasks = []
    for number, (arrival, *details) in enumerate(calls):
        await asyncio.sleep(start + arrival - time.monotonic())
        tasks.append(asyncio.create_task(call(clients[number % len(clients)], number, start + arrival, *details)))

    print(json.dumps(await asyncio.gather(*tasks)), flush=True)
    for client in clients:
        await client.close()


asyncio.run(work(*sys.argv[3:]) if ROLE == "work" else call_all(*sys.argv[3:]))
