"""Runs a JetStream suite, and compares the results with the suite's list. README.md describes it."""

import argparse
import math
import re
import shutil
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import results
from batch import Runner, stopping
from suites import CACHE, HERE, NAMES, prepare

# Tests per process. More would save little, and leave some jobs idle at the end.
BATCH = 25


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="run", description=__doc__)
    parser.add_argument("sinew", type=Path, help="the sinew binary")
    parser.add_argument("suite", choices=NAMES)
    parser.add_argument("clone", type=Path, help="a clone of the suite's repository")
    parser.add_argument("names", nargs="*", help="run only tests whose name contains one of these")
    parser.add_argument("--failed", action="store_true", help="run only tests that failed last time and are not listed")
    parser.add_argument("--summary", action="store_true", help="run nothing; compare the last results with the list")
    server = parser.add_mutually_exclusive_group()
    server.add_argument("--reference", action="store_true", help="use nats-server instead of Sinew")
    server.add_argument("--three-nodes", action="store_true", help="for test_js: three replicas, the client on a follower")
    parser.add_argument("--jobs", type=int, default=3, help="tests at a time (default: 3)")
    parser.add_argument("--timeout", type=float, default=90, help="seconds per test (default: 90)")
    options = parser.parse_intermixed_args()
    if options.three_nodes and options.suite != "test_js":
        parser.error("--three-nodes is only for test_js")
    if not options.reference and not options.sinew.is_file():
        parser.error(f"{options.sinew} does not exist")
    return options


def run(options: argparse.Namespace, folder: Path, known: dict[str, results.Result], classes: dict[str, str]) -> None:
    """Runs the selected tests, and replaces their entries in `known`."""
    suite = prepare(options.suite, options.clone.resolve())
    environment = {"SINEW_BINARY": str(options.sinew.resolve()), "SUITE_NODES": "3" if options.three_nodes else "1"}
    runner = Runner(suite, suite.programs if options.reference else HERE, environment, options.timeout)
    tests = [result.test for result in results.unlisted(known, classes)] if options.failed else runner.find()
    if options.names:
        tests = [test for test in tests if any(name in test for name in options.names)] or sys.exit("no test has such a name")
    elif not options.failed:
        known.clear()
        # So that a run that is interrupted has no better share than a whole one.
        known.update({test: results.Result(test, "failed", 0, "not run") for test in tests})
        shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True, exist_ok=True)
    lock = threading.Lock()

    def run_batch(batch: list[str]) -> None:
        for result, log in runner.run(batch):
            file = folder / (re.sub(r"[^\w.]+", "-", result.test)[-200:] + ".log")
            with lock:
                known[result.test] = result
                print(result, flush=True)
                (folder / "results.tsv").write_text("".join(f"{entry}\n" for entry in known.values()))
                if result.outcome == "failed":
                    file.write_text(log)
                else:
                    file.unlink(missing_ok=True)

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stopping.set())
    size = max(1, min(BATCH, math.ceil(len(tests) / options.jobs)))
    with ThreadPoolExecutor(options.jobs) as pool:
        list(pool.map(run_batch, (tests[start : start + size] for start in range(0, len(tests), size))))
    if len(tests) < len(known):
        print(f"\nselected {len(tests)} tests; the other results are from earlier runs")


def main() -> int:
    options = parse()
    name = options.suite + ("-three-nodes" if options.three_nodes else "")
    folder = CACHE / "results" / (name + ("-reference" if options.reference else ""))
    classes = results.load_lists(*(HERE / "lists" / f"{list_name}.tsv" for list_name in (options.suite, name)))
    if options.reference:
        classes = {test: kind for test, kind in classes.items() if kind == "reference"}
    known = results.load(folder / "results.tsv")
    if (options.failed or options.summary) and not known:
        sys.exit(f"there are no earlier results in {folder}")
    if not options.summary:
        run(options, folder, known, classes)
    print(f"\n{results.summary(known, classes)}\nresults and the logs of failures: {folder}")
    return 1 if stopping.is_set() or results.unlisted(known, classes) else 0


if __name__ == "__main__":
    sys.exit(main())
