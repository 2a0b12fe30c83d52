"""Markdown tables, and their places in benches/RESULTS.md and the manual."""

import datetime
import os
import platform
import shutil
import subprocess

from .build import ROOT
from .peers import NATS
from .process import say

RESULTS = ROOT / "benches/RESULTS.md"
DOCUMENTS = [RESULTS, ROOT / "docs/reference/benchmarks.md", ROOT / "README.md"]


def table(head, rows):
    lines = ["| " + " | ".join(head) + " |", "|---" + "|---:" * (len(head) - 1) + "|"]
    lines += ["| " + " | ".join(map(str, [*row, *[""] * (len(head) - len(row))])) + " |" for row in rows]
    return "\n".join(lines)


def machine(*versions):
    """Where and when the figures were made."""
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    kernel = ".".join(platform.release().split(".")[:2])
    sinew = first_line(["git", "-C", str(ROOT), "describe", "--always"])
    # Ignore changes to the tables that an earlier benchmark wrote.
    if first_line(["git", "-C", str(ROOT), "status", "--porcelain", "--", "*.rs", "*.toml", "Cargo.lock"]):
        sinew += " with changes"
    return (f"{datetime.date.today()}, {os.cpu_count()} cores, {memory:.0f} GiB, Linux {kernel}, loopback; "
            f"{', '.join([f'Sinew {sinew}', *versions])}.")


def nats_version():
    return [first_line([NATS, "--version"])] if shutil.which(NATS) else []


def first_line(command):
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return (done.stdout.strip() or done.stderr.strip()).partition("\n")[0]


def write(name, text):
    """Puts `text` between the markers of this name. The pages have none for most benchmarks."""
    begin, end = f"<!-- {name}:begin -->", f"<!-- {name}:end -->"
    for document in DOCUMENTS:
        old = document.read_text()
        if begin in old and end in old:
            head, rest = old.split(begin, 1)
            document.write_text(f"{head}{begin}\n{text}\n{end}{rest.split(end, 1)[1]}")
            return

    say(f"nothing written: no page has {begin} ... {end}")
