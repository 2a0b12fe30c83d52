"""The programs of the row `batches` of `benches/services/pool`: ADDRESS for the worker, or ADDRESS PROCEDURE SECONDS for the callers."""

import asyncio
import importlib
import json
import sys
import time
from typing import Any

WORK_SECS = 0.02
BATCH = 32
CALLERS = 64

# Type checkers would find suite/sinew.py under this name.
library: Any = importlib.import_module("sinew")


def batched(numbers: list[int]) -> list[int]:
    time.sleep(WORK_SECS)
    return numbers


def single(number: int) -> int:
    return batched([number])[0]


async def work(address: str) -> None:
    client = await library.connect(address)
    await client.serve("batched", batched, batch=BATCH)
    await client.serve("single", single, concurrency=1)
    print("ready", flush=True)
    await asyncio.Event().wait()


async def call_all(address: str, procedure: str, secs: str) -> None:
    async def caller(number: int) -> int:
        calls = 0
        while time.monotonic() - start < float(secs):
            if await client.call(procedure, number, result=int) != number:
                sys.exit(f"caller {number} got the answer of another")
            calls += 1
        return calls

    async with library.connect(address) as client:
        start = time.monotonic()
        calls = sum(await asyncio.gather(*map(caller, range(CALLERS))))
        print(json.dumps({"calls_per_s": calls / (time.monotonic() - start)}), flush=True)


asyncio.run(work(sys.argv[1]) if len(sys.argv) == 2 else call_all(*sys.argv[1:]))
