"""Results of tests, and how they compare with the lists of tests that are known not to pass."""

import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

CLASSES = ("refused", "reference", "differs")


@dataclass
class Result:
    test: str
    # passed, failed, skipped, or version if the test skipped itself because of the version that the server announces
    outcome: str
    seconds: float
    reason: str

    def __str__(self) -> str:
        return f"{self.outcome}\t{self.test}\t{self.seconds:.1f}\t{self.reason}"


def load(file: Path) -> dict[str, Result]:
    rows = (line.split("\t") for line in file.read_text().splitlines()) if file.exists() else ()
    return {test: Result(test, outcome, float(seconds), reason) for outcome, test, seconds, reason in rows}


def load_lists(*files: Path) -> dict[str, str]:
    """Returns the class of each listed test."""
    classes = {}
    for file in files:
        for number, line in enumerate(file.read_text().splitlines(), 1):
            if line and not line.startswith("#"):
                fields = line.split("\t")
                if len(fields) != 3 or fields[0] not in CLASSES or not all(fields):
                    sys.exit(f"{file}:{number}: expected a class ({', '.join(CLASSES)}), a test and a cause, with tabs between them")
                classes[fields[1]] = fields[0]
    return classes


def unlisted(results: dict[str, Result], classes: dict[str, str]) -> list[Result]:
    return [result for result in results.values() if result.outcome in ("failed", "skipped") and result.test not in classes]


def share(passed: int, total: int) -> str:
    # Rounded down, so that a share just below a target does not look like the target.
    return f"{passed} of {total}, {1000 * passed // total / 10} %" if total else "no tests"


def summary(results: dict[str, Result], classes: dict[str, str]) -> str:
    lines = [f"not listed: {result.test}: {result.reason}" for result in unlisted(results, classes)]
    lines += [f"listed as {kind}, but passed: {test}" for test, kind in classes.items() if test in results and results[test].outcome == "passed"]
    lines += [f"listed, but without a result: {test}" for test in classes if test not in results]
    outcomes = Counter(result.outcome for result in results.values())
    lines.append(
        f"{len(results)} tests: {outcomes['passed']} passed, {outcomes['failed']} failed, "
        f"{outcomes['version']} skipped for the announced version, {outcomes['skipped']} skipped otherwise"
    )
    listed = Counter(classes.values())
    lines.append(f"listed: {', '.join(f'{listed[kind]} {kind}' for kind in CLASSES)}; not listed: {len(unlisted(results, classes))}")
    counted = Counter(result.outcome for test, result in results.items() if classes.get(test) not in ("refused", "reference"))
    lines.append(f"passed, of those that pass on the reference and use nothing refused: {share(counted['passed'], counted.total())}")
    if counted["version"]:
        lines.append(f"the same without the {counted['version']} skipped for the version: {share(counted['passed'], counted.total() - counted['version'])}")
    return "\n".join(lines)
