"""A provider process of `python-service`, written as the guide says. It prints the id of each call that it runs.

Arguments: the name to serve, the servers, and as JSON the options of the client.
"""

import asyncio
import json
import sys

import sinew


async def wait(call: tuple[str, float]) -> None:
    name, seconds = call
    print("ran", name, flush=True)
    await asyncio.sleep(seconds)


async def main(service: str, servers: str, connecting: str) -> None:
    async with sinew.connect(servers, **json.loads(connecting)) as client:
        await client.serve(service, wait)
        print("ready", flush=True)
        await client.wait_closed()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
