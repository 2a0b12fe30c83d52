"""Commands that run other programs, that are process 1, or whose reader leaves."""

import os
import pathlib
import signal
import subprocess

import pytest

from nodes import PATIENCE, SINEW, environment, wait_until


@pytest.fixture
def start(mesh):
    """Starts the command with a client of the first node."""
    processes = []

    def start(*arguments, before=(), **pipes):
        command = [*before, SINEW, *arguments]
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | pipes
        variables = environment(mesh[0].home) | {"SINEW_SERVER": mesh[0].url("tls")}
        processes.append(subprocess.Popen(command, env=variables, text=True, **pipes))
        return processes[-1]

    yield start
    for process in processes:
        with process:
            process.kill()


@pytest.fixture
def closed_pipe():
    reader, writer = os.pipe()
    os.close(reader)
    yield writer
    os.close(writer)


def serve(start, name, script, **more):
    provider = start("serve", name, "--exec", script, **more)
    assert provider.stdout.readline()
    return provider


def children_of(pid):
    return [
        int(word)
        for task in pathlib.Path(f"/proc/{pid}/task").iterdir()
        for word in (task / "children").read_text().split()
    ]


def test_a_call_logs_its_standard_error_and_leaves_a_process_behind(start, name, tmp_path):
    os.mkfifo(tmp_path / "go")
    provider = serve(
        start, name, f"echo early >&2; (read line <{tmp_path}/go; echo late >&2) >/dev/null & echo started"
    )
    assert start("call", name).communicate(timeout=PATIENCE)[0] == "started\n"

    provider.kill()
    (tmp_path / "go").write_text("\n")
    assert provider.stderr.read().split() == ["early", "late"]


def test_a_call_to_all_keeps_its_verdict_without_a_reader(start, name, closed_pipe):
    serve(start, name, "echo done")
    serve(start, name, "sleep 0.3; exit 1")
    assert start("call", name, "--strategy", "all", stdout=closed_pipe).wait(PATIENCE) == 1


def test_a_failed_check_keeps_its_verdict_without_a_reader(start, closed_pipe):
    check = ["check", "--admin", "127.0.0.1:1"]
    assert start(*check, stdout=closed_pipe).wait(PATIENCE) == start(*check).wait(PATIENCE) != 0


def test_a_worker_without_a_reader_uses_no_attempt(start, name, closed_pipe):
    assert start("queue", "push", name, "job").wait(PATIENCE) == 0
    assert start("queue", "work", name, "--exec", "cat", stdout=closed_pipe).wait(PATIENCE) == 0

    worker = start("queue", "work", name, "--count", "1", "--exec", "echo $SINEW_JOB_DELIVERIES")
    assert worker.communicate(timeout=PATIENCE)[0] == "1\n"


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a PID namespace")
def test_process_1_reaps_orphans_and_stops_on_a_signal(start, name):
    container = ["unshare", "--pid", "--fork", "--kill-child"]
    outer = serve(start, name, "true >/dev/null & echo done", before=container)
    [first] = children_of(outer.pid)

    assert start("call", name, "--count", "5").wait(PATIENCE) == 0
    wait_until(lambda: len(children_of(first)) == 1, "only the command itself is left")
    os.kill(first, signal.SIGTERM)
    assert outer.wait(PATIENCE) == 0

    # It has no handler of its own while it reads its input.
    outer = start("kv", "put", f"{name}/key", "-", before=container, stdin=subprocess.PIPE)
    wait_until(lambda: any(map(children_of, children_of(outer.pid))), "it runs")
    os.kill(children_of(outer.pid)[0], signal.SIGTERM)
    assert outer.wait(PATIENCE) == 128 + signal.SIGTERM
