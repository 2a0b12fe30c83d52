"""Runs some tests of a suite in one process, with a network and processes of its own.

The suite's command runs the tests in the JSON file $SUITE_TESTS. It appends lines `@@event JSON` to $SUITE_LOG: `start`
with a test's name, then its `outcome`, `reason` and `detail`. Without $SUITE_TESTS it only reports each test as `found`.
Its output and that of the nodes go to the same file, so what lies between two events belongs to one test.
"""

import contextlib
import json
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from results import Result
from suites import CACHE, Suite

# The shell stays as process 1, which collects orphans. When it ends, so do all servers that tests have left running.
ISOLATED = ["setpriv", "--pdeathsig", "KILL", "unshare", "--net", "--pid", "--mount-proc", "--kill-child", "--map-root-user"]
ISOLATED += ["bash", "-c", 'ip link set lo up && "$@"; exit', "bash"]
SYSTEM_PATH = "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin"
EVENT = "@@event "
LOADING_SECONDS = 180

stopping = threading.Event()


@dataclass
class Runner:
    suite: Suite
    # The directory with the `nats-server` to use, and that program's environment.
    server: Path
    environment: dict[str, str]
    timeout: float

    def lines(self, files: list[str], tests: list[str] | None) -> Iterator[str]:
        """Yields the lines of the log, and "" while there is none. Closing it ends the processes."""
        with tempfile.TemporaryDirectory(prefix="suite-", ignore_cleanup_errors=True) as scratch:
            log, selection = Path(scratch, "log"), Path(scratch, "tests")
            environment = self.suite.environment | self.environment | {"HOME": scratch, "TMPDIR": scratch, "SUITE_LOG": str(log)}
            environment |= {"PATH": f"{self.server}:{self.suite.programs}:{SYSTEM_PATH}", "PYTHONPYCACHEPREFIX": str(CACHE / "bytecode")}
            if tests is not None:
                selection.write_text(json.dumps(tests))
                environment["SUITE_TESTS"] = str(selection)
            command = [*ISOLATED, *self.suite.command, *files]
            with log.open("a") as output, log.open(errors="replace") as reader:
                process = subprocess.Popen(command, cwd=self.suite.directory, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
                try:
                    line = ""
                    while not stopping.is_set():
                        ended = process.poll() is not None
                        line += reader.readline()
                        if line.endswith("\n"):
                            yield line
                            line = ""
                        elif ended:
                            return
                        else:
                            time.sleep(0.1)
                            yield ""
                finally:
                    process.kill()
                    process.wait()

    def find(self) -> list[str]:
        lines = list(self.lines(self.suite.files, None))
        found = [json.loads(line.removeprefix(EVENT))["found"] for line in lines if line.startswith(EVENT)]
        if not found or any("during collection" in line for line in lines):
            sys.exit(f"{''.join(lines)}\ncannot load the tests in {self.suite.directory}")
        return found

    def run(self, tests: list[str]) -> Iterator[tuple[Result, str]]:
        """Yields each test's result and log. After a test that hangs or ends the process, a new one runs the rest."""
        left = list(tests)
        while left and not stopping.is_set():
            for result, log in self.attempt(list(left)):
                left.remove(result.test)
                yield result, log

    def attempt(self, tests: list[str]) -> Iterator[tuple[Result, str]]:
        files = list(dict.fromkeys(test.partition("::")[0] for test in tests))
        test, started, log, since, problem = None, False, "", time.monotonic(), "the process ended"
        with contextlib.closing(self.lines(files, tests)) as lines:
            for line in lines:
                event = json.loads(line.removeprefix(EVENT)) if line.startswith(EVENT) else {}
                seconds = time.monotonic() - since
                if "start" in event:
                    test, started, log, since = event["start"], True, "", time.monotonic()
                elif "outcome" in event and test:
                    yield judged(test, event["outcome"], seconds, event.get("reason", ""), log), f"{event.get('detail', '')}\n{log}"
                    test = None
                elif seconds > (self.timeout if started else LOADING_SECONDS):
                    problem = f"no result after {seconds:.0f} s"
                    break
                else:
                    log += line
        if stopping.is_set():
            return
        if not started:
            yield from ((Result(name, "failed", 0, f"not started: {problem}"), log) for name in tests)
        elif test:
            yield judged(test, "failed", time.monotonic() - since, problem, log), log


def judged(test: str, outcome: str, seconds: float, reason: str, log: str) -> Result:
    """Adds what the nodes' log says about a test."""
    if panic := re.search(r"panicked at .*", log):
        outcome, reason = "failed", f"a node {panic[0]}"
    reason = " ".join(reason.strip().partition("\n")[0].split())[:300]
    if outcome == "skipped" and re.search(r"nats-server|required feature from|at least on v", reason):
        outcome = "version"
    if outcome == "failed" and (ignored := re.search(r"Sinew has no setting for .*", log)):
        reason += f" [{ignored[0]}]"
    return Result(test, outcome, seconds, reason)
