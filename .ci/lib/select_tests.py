"""Selects tests from the JSON of `cargo nextest list` on stdin. Run it in the root of the workspace.

    select_tests.py long           prints one filterset for the tests that are ignored or have a larger size
    select_tests.py known-faults   prints a filterset for each test of a known fault
"""

import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

SIZE_MODULE = Path("tests/harness/size.rs")
SIZE_CALL = re.compile(r"(?<!fn )(?<!\w)(?<!\w\.)size\((?!\))")
TEST_NAME = re.compile(r"#\[(?:tokio::)?test\b.*?\bfn (\w+)", re.DOTALL)


def sources(program: str) -> list[Path]:
    """The Rust files of a test program, its root first, as the compiler has listed them."""
    rule = Path(f"{program}.d").read_text().partition("\n")[0]
    files = rule.partition(": ")[2].split()
    return [Path(os.path.relpath(file)) for file in files if file.endswith(".rs")]


def module_prefix(file: Path, root: Path) -> str:
    """The start of the names of the tests in this file and in its submodules."""
    if file == root or not file.is_relative_to(root.parent):
        return ""

    parts = file.relative_to(root.parent).with_suffix("").parts
    return "".join(f"{part}::" for part in parts if part != "mod")


def sized_tests(program: str, names: list[str]) -> Iterator[str]:
    """The tests that may call `size`. In doubt a test is included, because it then only runs twice."""
    files = sources(program)
    if SIZE_MODULE not in files:
        return

    for file in files:
        text = file.read_text()
        prefix = module_prefix(file, files[0])
        in_module = [name for name in names if name.startswith(prefix)]
        has_exports = re.search(r"^\s*pub\b", text, re.MULTILINE)

        # In formatted code, only the end of a top-level item has a brace at the start of its line.
        for item in filter(SIZE_CALL.search, re.split(r"^\}", text, flags=re.MULTILINE)):
            first_test = TEST_NAME.search(item)
            is_helper = not first_test or (SIZE_CALL.search(item[: first_test.start()]) and "proptest!" not in item)

            if is_helper:
                found = [] if has_exports else in_module
            else:
                declared = TEST_NAME.findall(item)
                found = [name for name in in_module if name.rpartition("::")[2] in declared]
            yield from found or names


def is_known_fault(name: str) -> bool:
    return name.rpartition("::")[2].startswith("known_fault")


def filterset(binary: str, names: list[str]) -> str:
    tests = " | ".join(f"test(={name})" for name in names)
    return f"(binary_id(={binary}) & ({tests}))"


def main(kind: str) -> None:
    suites: dict[str, Any] = json.load(sys.stdin)["rust-suites"]
    filtersets = []

    for binary, suite in suites.items():
        cases = suite["testcases"]
        wanted = [name for name, case in cases.items() if case["filter-match"]["status"] == "matches"]

        if kind == "known-faults":
            filtersets += [filterset(binary, [name]) for name in wanted if is_known_fault(name)]
        elif wanted:
            sized = set(sized_tests(suite["binary-path"], list(cases)))
            long = [name for name in wanted if (cases[name]["ignored"] or name in sized) and not is_known_fault(name)]
            filtersets += [filterset(binary, long)] if long else []

    sys.stdout.write("".join(f"{line}\n" for line in filtersets) if kind == "known-faults" else " | ".join(filtersets))


if __name__ == "__main__":
    if sys.argv[1:] not in (["long"], ["known-faults"]):
        sys.exit(__doc__)
    main(sys.argv[1])
