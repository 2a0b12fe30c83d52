"""The Python program of `benches/sdks/arrays`. Prints the median seconds of a call with 4 MB, as bytes and as an array."""

import importlib
import json
import statistics
import sys
import time
from typing import Any

# Only the benchmark's own environment has these.
numpy, sinew = map(importlib.import_module, ("numpy", "sinew"))

WARM_UP, CALLS = 5, 60


def main(address: str) -> None:
    array = numpy.random.default_rng(1).random(1_000_000, "float32")
    payloads = {"bytes": array.tobytes(), "array": array}
    times: dict[str, list[float]] = {name: [] for name in payloads}

    with sinew.blocking.connect(address) as provider, sinew.blocking.connect(address) as caller:
        for name, payload in payloads.items():

            def echo(value: Any) -> Any:
                return value

            echo.__annotations__ = {"value": type(payload), "return": type(payload)}
            provider.serve(name, echo)

        for name, payload in [*payloads.items()] * (WARM_UP + CALLS):
            start = time.perf_counter()
            answer = caller.call(name, payload, result=type(payload), timeout=60)
            times[name].append(time.perf_counter() - start)
            assert len(answer) == len(payload)

    print(json.dumps({name: statistics.median(seconds[WARM_UP:]) for name, seconds in times.items()}))


if __name__ == "__main__":
    main(sys.argv[1])
