"""Counts messages with nats-py until none has come for three seconds: nats_py.py SERVER SUBJECT."""

import asyncio
import json
import sys

import nats


async def main(server, subject):
    counts = {"received": 0, "missed": 0}

    async def count(message):
        counts["received"] += 1
        if message.headers:
            counts["missed"] += int(message.headers.get("Sinew-Missed", 0))

    client = await nats.connect(server)
    await client.subscribe(subject, cb=count)
    # The first PING can overtake the buffered SUB.
    await client.flush()
    await client.flush()
    print("ready", flush=True)
    before = 0
    while before == 0 or before < counts["received"]:
        before = counts["received"]
        await asyncio.sleep(3)
    print(json.dumps(counts))


asyncio.run(main(*sys.argv[1:]))
