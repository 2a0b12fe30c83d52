import asyncio
import contextlib
import os
import signal
import socket
import subprocess
import sys
import textwrap
import time

import pytest

import sinew

PATIENCE = 60
# A node warns of this if it outlives its last peer for a while.
LEFT_ALONE = "all other nodes are lost: this one serves alone and keeps retrying\n"
# A background job ignores SIGINT, and the programs that the tests interrupt would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.fixture(autouse=True)
def no_user_settings(monkeypatch, tmp_path):
    for name in [name for name in os.environ if name.startswith("SINEW_")]:
        monkeypatch.delenv(name)
    for name in ("XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_DATA_HOME"):
        monkeypatch.setenv(name, str(tmp_path / name))
    monkeypatch.chdir(tmp_path)


@pytest.fixture
async def client(no_user_settings, sinew_node):
    async with sinew.connect() as client:
        yield client


@pytest.fixture
def hub(tmp_path, monkeypatch):
    """A client whose node other processes reach by `connect()`."""
    with sinew.blocking.embedded(data_dir=tmp_path / "hub", listen="tls://127.0.0.1:0") as client:
        monkeypatch.setenv("SINEW_SERVER", client.node.addresses[0])
        yield client


@pytest.fixture
def meeting_point():
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{udp.getsockname()[1]}"


@pytest.fixture
def start():
    """Starts Python with these arguments, and kills it after the test."""
    with contextlib.ExitStack() as stack:

        def start(*arguments):
            pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
            process = stack.enter_context(subprocess.Popen([sys.executable, "-u", *arguments], text=True, **pipes))
            stack.callback(process.kill)
            return process

        yield start


def program(text):
    return "-c", "import asyncio, os, sys, time, sinew\n" + textwrap.dedent(text)


def output(process):
    """What the process prints. It must succeed and write nothing to stderr."""
    out, err = process.communicate(timeout=PATIENCE)
    assert (process.returncode, err.replace(LEFT_ALONE, "")) == (0, "")
    return out


def command(*arguments):
    done = subprocess.run([sys.executable, "-m", "sinew", *arguments], capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 0, done.stderr
    return done.stdout


def pause(process):
    """Returns when all threads have stopped."""
    process.send_signal(signal.SIGSTOP)
    os.waitpid(process.pid, os.WUNTRACED)


def wait_until(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


async def until(condition):
    await asyncio.to_thread(wait_until, condition)
