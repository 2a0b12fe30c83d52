"""One run, from its namespaces to its verdict."""

import dataclasses
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile

from suite.build import ROOT
from suite.process import Run, allow_many_files, say

from . import checks, summary
from .exercise import exercise
from .fleet.exercise import exercise as exercise_fleet
from .history import History
from .options import parse
from .peers.exercise import exercise as exercise_peers
from .rig.cluster import node_logs

# With process ids of its own, no node or mount outlives the checker, however that ends.
ISOLATE = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
# Set within the namespaces: the directory for what is kept.
OUTSIDE = "PROMISES_OUTSIDE"


def run_isolated() -> int:
    # The nodes must have their default settings.
    environment = {key: value for key, value in os.environ.items() if not key.startswith(("SINEW_", "XDG_"))}

    with tempfile.TemporaryDirectory(prefix="sinew-home-", ignore_cleanup_errors=True) as home:
        environment |= {"HOME": home, "TMPDIR": home, OUTSIDE: tempfile.gettempdir()}
        return subprocess.call([*ISOLATE, sys.executable, *sys.argv], env=environment)


def use_extension(library: pathlib.Path, directory: pathlib.Path) -> None:
    """Makes `import sinew` find the sources of the package with this build of its native part."""
    shutil.copytree(ROOT / "python/sinew", directory / "sinew", ignore=shutil.ignore_patterns("*.so"))
    (directory / "sinew/_native.abi3.so").symlink_to(library.resolve())
    sys.path.insert(0, str(directory))


def keep(run: Run, history: History) -> None:
    directory = pathlib.Path(tempfile.mkdtemp(prefix="sinew-promises-", dir=os.environ[OUTSIDE]))
    (directory / "history.json").write_text(json.dumps(dataclasses.asdict(history)))

    files = [*node_logs(run), *run.scratch.glob("peer-*.out"), *run.scratch.glob("disks/*/n[0-9]*"), *run.scratch.glob("disks/fleet")]
    subprocess.run(["cp", "-r", "--sparse=always", *files, directory], check=False)
    say(f"the history, and the logs and files of the nodes, are in {directory}")


def main() -> int:
    options = parse()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    if OUTSIDE not in os.environ:
        return run_isolated()

    allow_many_files()
    say(f"seed {options.seed}" if options.fleet or options.field else f"seed {options.seed}, set-up {options.setup}")
    with Run() as run:
        if options.extension:
            use_extension(options.extension, run.scratch / "python")

        if options.field:
            history = exercise_peers(run, options)
        elif options.fleet:
            history = exercise_fleet(run, options)
        else:
            history = exercise(run, options)

        violations = checks.judge(history)
        print(summary.text(history, violations), flush=True)

        if violations or options.keep:
            keep(run, history)

    return int(bool(violations))
