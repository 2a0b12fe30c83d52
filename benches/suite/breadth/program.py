"""One program of a row: FUNCTION SYSTEM ARGUMENTS. The function is a helper or a case.

A case sets things up, and returns a step, which is repeated for the time of a turn. It may also return `(refill, step)`:
a turn is then one step, after a refill that is not timed. With the argument `pause_ms`, a blocking step follows a pause,
which is not timed either.
"""

import asyncio
import inspect
import json
import os
import sys
import time
import traceback
from typing import Any, NoReturn

from . import commands, helpers, messages, store


def program(function: str, system: str, arguments: str) -> None:
    """Runs a helper or a case. It answers each line of its input with a line of JSON, as those for Node.js do."""
    loop = asyncio.new_event_loop()
    keywords = json.loads(arguments)
    pause = keywords.pop("pause_ms", 0) / 1000

    def fail(_: Any, error: BaseException, __: Any) -> NoReturn:
        """Ends at once, so that the error is the end of the log."""
        traceback.print_exception(error)
        os._exit(1)

    def result(value: Any) -> Any:
        return loop.run_until_complete(value) if inspect.iscoroutine(value) else value

    def repeat(step: Any, seconds: float) -> tuple[int, float]:
        items, start, paused = 0, time.perf_counter(), 0.0
        while not items or time.perf_counter() - start < seconds:
            if pause:
                before = time.perf_counter()
                time.sleep(pause)
                paused += time.perf_counter() - before
            items += step()
        return items, time.perf_counter() - start - paused

    async def repeat_async(step: Any, seconds: float) -> tuple[int, float]:
        items, start = 0, time.perf_counter()
        while not items or time.perf_counter() - start < seconds:
            items += await step()
        return items, time.perf_counter() - start

    sys.excepthook = fail
    functions = vars(helpers) | vars(messages) | vars(store) | vars(commands)
    made = result(functions[function](system, **keywords))
    print("null", flush=True)
    if hasattr(helpers, function):
        loop.run_forever()

    refill, step = made if isinstance(made, tuple) else (None, made)
    for line in sys.stdin:
        answer = None
        if line != "refill\n":
            turn = repeat_async if inspect.iscoroutinefunction(step) else repeat
            answer = result(turn(step, 0 if refill else float(line)))
        elif refill:
            result(refill())
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    program(*sys.argv[1:])
