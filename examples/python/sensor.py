"""A sensor that measures only as often as somebody wants a value, and rests while nobody does.

    sinew up
    python sensor.py
    sinew sub sensors.load --every 2s      # start and stop subscribers with different intervals
"""

import asyncio
import contextlib
import os

import sinew

TOPIC = "sensors.load"
SHORTEST_INTERVAL = 0.05


async def main() -> None:
    async with sinew.connect(wait=True) as client, client.demand(TOPIC) as demand:
        print("measuring on demand", flush=True)
        async for _ in demand:
            await client.publish(TOPIC, {"load": os.getloadavg()[0], "every": demand.every if demand.wanted else None})
            # The loop does not wait while somebody wants every message.
            await asyncio.sleep(SHORTEST_INTERVAL)


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        asyncio.run(main())
