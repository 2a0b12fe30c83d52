"""Faults in the fsyncs of the log's writer thread."""

import contextlib
import os
import pathlib
from collections.abc import Iterator

from suite.process import Failed, Process

from ..rig.host import PATIENCE_SECS, Host


def writer_thread(host: Host) -> str:
    for thread in pathlib.Path(f"/proc/{host.process.child.pid}/task").iterdir():
        # Other threads come and go.
        with contextlib.suppress(OSError):
            if (thread / "comm").read_text().strip() == "store-writer":
                return thread.name

    raise Failed(f"{host.name} has no thread that writes the log")


@contextlib.contextmanager
def fsync_fault(host: Host, fault: str) -> Iterator[None]:
    """`fault` is in strace's notation."""
    host.tell(f"has fsyncs with {fault}")
    command = ["strace", "-p", writer_thread(host), "-o", os.devnull, "-e", "trace=fdatasync", "-e", f"inject=fdatasync:{fault}"]
    tracer = Process(command, host.run.scratch)
    try:
        tracer.wait_for("attached", PATIENCE_SECS)
        yield
    finally:
        tracer.stop()
