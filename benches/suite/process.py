"""Starts processes and reads their resource use."""

import contextlib
import itertools
import json
import os
import pathlib
import random
import re
import resource
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

READY_SECS = 15
# Below the ephemeral ports, and in an order of this process's own.
PORTS = itertools.cycle(random.sample(range(20_000, 32_000), 12_000))
# A saved default context would change the realm or identity of the clients.
os.environ["SINEW_CONTEXT"] = "none"
# Nodes on loopback stand for several hosts.
os.environ["SINEW_UNIX_LINKS"] = "false"


class Failed(Exception):
    """A run failed; the text says why."""


def say(text):
    print(text, file=sys.stderr, flush=True)


class Run:
    """A scratch directory and the processes of one measurement: they end with it, the last one first."""

    def __init__(self, keep=False):
        self.keep = keep

    def __enter__(self):
        self.stack = contextlib.ExitStack()
        self.scratch = pathlib.Path(tempfile.mkdtemp(prefix="sinew-bench-"))
        if self.keep:
            say(f"the output of the processes stays in {self.scratch}")
        else:
            self.stack.callback(shutil.rmtree, self.scratch)
        return self

    def __exit__(self, *exception):
        return self.stack.__exit__(*exception)

    def start(self, command):
        process = Process(command, self.scratch)
        self.stack.callback(process.stop)
        return process


class Process:
    """A child whose output goes to files, so that no pipe can fill up."""

    def __init__(self, command, scratch, stdin=subprocess.DEVNULL, label=None):
        self.command = [str(word) for word in command]
        self.out = tempfile.NamedTemporaryFile(dir=scratch, prefix=label, suffix=".out", delete=False)
        self.err = tempfile.NamedTemporaryFile(dir=scratch, prefix=label, suffix=".err", delete=False)
        self.child = subprocess.Popen(self.command, stdin=stdin, stdout=self.out, stderr=self.err)

    def text(self, stream):
        return pathlib.Path(stream.name).read_text(errors="replace")

    def wait_for(self, pattern, secs=READY_SECS):
        """Waits until a line of stdout or stderr matches; returns the match."""
        deadline = time.monotonic() + secs
        while time.monotonic() < deadline:
            # Poll before reading, so that output written just before the exit is not missed.
            code = self.child.poll()
            for stream in (self.out, self.err):
                match = re.search(pattern, self.text(stream), re.MULTILINE)
                if match:
                    return match
            if code is not None:
                raise Failed(f"{self.name()} ended with {code}: {self.complaint()}")
            time.sleep(0.01)
        raise Failed(f"{self.name()} was not ready within {secs} s: {self.complaint()}")

    def end(self, timeout):
        """Waits for the end, with exit code 0."""
        try:
            code = self.child.wait(timeout)
        except subprocess.TimeoutExpired:
            raise Failed(f"{self.name()} did not end within {timeout:.0f} s: {self.complaint()}") from None
        if code != 0:
            raise Failed(f"{self.name()} ended with {code}: {self.complaint()}")

    def result(self, timeout):
        """Waits for the end; returns the last line of stdout, which is JSON."""
        self.end(timeout)
        lines = self.text(self.out).strip().splitlines()
        if not lines:
            raise Failed(f"{self.name()} printed no result")
        return json.loads(lines[-1])

    def lines(self):
        """The lines of stdout as they come, until the process ends."""
        with open(self.out.name) as out:
            text = ""
            while True:
                ended = self.child.poll() is not None
                text += out.read()
                *whole, text = text.split("\n")
                yield from whole
                if ended:
                    return
                time.sleep(0.01)

    def memory_mb(self, which="VmHWM"):
        """Peak resident memory, or current resident memory with `VmRSS`."""
        status = pathlib.Path(f"/proc/{self.child.pid}/status").read_text()
        found = re.search(rf"^{which}:\s+(\d+) kB", status, re.MULTILINE)
        if not found:
            raise Failed(f"{self.name()} has ended: {self.complaint()}")
        return int(found.group(1)) / 1024

    def open_files(self):
        return len(os.listdir(f"/proc/{self.child.pid}/fd"))

    def cpu_secs(self):
        """CPU time used, from the process's nanosecond clock. `/proc/PID/stat` only counts ticks of 10 ms."""
        return time.clock_gettime((~self.child.pid << 3) | 2)  # clock_getcpuclockid(3), which Python lacks

    def signal(self, name):
        self.child.send_signal(getattr(signal, name))

    def name(self):
        return " ".join([pathlib.Path(self.command[0]).name, *self.command[1:3]])

    def complaint(self):
        return " / ".join(self.text(self.err).strip().splitlines()[-3:]) or "silent"

    def stop(self):
        if self.child.poll() is None:
            self.child.terminate()
            try:
                self.child.wait(10)
            except subprocess.TimeoutExpired:
                self.child.kill()
                self.child.wait()
        self.out.close()
        self.err.close()


class Servers:
    """The servers under test: their `processes`, and their client addresses in `servers`. Senders use the first, receivers the last."""

    def settled(self, topic):
        """Waits until the first server knows of a subscription at the last one."""

    def check(self):
        """Raises Failed if the measurement did not use the intended setup."""

    def cpu_secs(self):
        return sum(process.cpu_secs() for process in self.processes)

    def peak_mb(self):
        """Peak memory of the largest process."""
        return max(process.memory_mb() for process in self.processes)


def wait_until(what, condition, secs=READY_SECS, every=0.02):
    deadline = time.monotonic() + secs
    while not condition():
        if time.monotonic() > deadline:
            raise Failed(f"waited {secs} s in vain for {what}")
        time.sleep(every)


def stolen_secs():
    """Steal time: how long the host of this virtual machine gave its cores to other guests."""
    return core_secs(8)


def foreign_secs():
    """CPU time used by programs other than this one's finished children."""
    ours = resource.getrusage(resource.RUSAGE_CHILDREN)
    return core_secs(1, 2, 3) - ours.ru_utime - ours.ru_stime


def core_secs(*columns):
    """CPU time of all cores, summed over these columns of proc_stat(5)."""
    cpu = pathlib.Path("/proc/stat").read_text().partition("\n")[0].split()
    return sum(int(cpu[column]) for column in columns) / os.sysconf("SC_CLK_TCK")


def free_port() -> int:
    """One that the kernel gives to no other socket before its server listens."""
    for port in itertools.islice(PORTS, 1_000):
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port
    raise Failed("found no free port")


def allow_many_files():
    """A thousand connections need more descriptors than a shell allows by default."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
