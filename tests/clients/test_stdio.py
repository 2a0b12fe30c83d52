"""Commands that `sinew serve --stdio` starts for the callers of `sinew forward`."""

import contextlib
import os
import pathlib
import subprocess

import pytest

from nodes import PATIENCE, SINEW, environment, wait_until

# Prints the ids of a grandchild that ignores SIGTERM and keeps the output open, and of the shell. Then it echoes.
FAMILY = "sh -c 'trap \"\" TERM; echo $$ $PPID; exec sleep 600' & cat"


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def serve(mesh, name, stack):
    def serve(command, *flags):
        provider = stack.enter_context(mesh[1].running("serve", name, "--stdio", command, *flags))
        assert provider.stdout.readline()
        wait_until(lambda: mesh[0].sinew("svc", "get", name, check=False).returncode == 0, "it is served")
        return provider

    return serve


@pytest.fixture
def start(mesh, stack):
    def start(*arguments):
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        command = [SINEW, *arguments]
        process = stack.enter_context(subprocess.Popen(command, env=environment(mesh[0].home), bufsize=0, **pipes))
        stack.callback(process.kill)
        return process

    return start


@pytest.fixture
def forward(mesh, name, start):
    return lambda: start("forward", name, "--server", mesh[0].url("tls"), "--timeout=60s")


def is_running(pid):
    try:
        return pathlib.Path(f"/proc/{int(pid)}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


@pytest.mark.parametrize("ending", ["end of input", "killed caller", "killed provider"])
def test_no_process_outlives_its_tunnel(serve, forward, ending):
    provider = serve(FAMILY)
    caller = forward()
    pids = caller.stdout.readline().split()
    caller.stdin.write(b"hello\n")
    assert caller.stdout.readline() == b"hello\n"
    assert [is_running(pid) for pid in pids] == [True, True]

    if ending == "end of input":
        caller.stdin.close()
    else:
        (caller if ending == "killed caller" else provider).kill()

    assert (caller.wait(PATIENCE) == 0) == (ending == "end of input")
    wait_until(lambda: not any(map(is_running, pids)), "the process group has ended")


def test_concurrency_bounds_the_processes_also_while_they_end(serve, forward):
    serve(FAMILY, "--concurrency=1")
    first = forward()
    pids = first.stdout.readline().split()

    refused = forward()
    assert refused.wait(PATIENCE) == 1
    assert b"overloaded" in refused.stderr.read()

    first.kill()
    wait_until(lambda: not is_running(pids[1]), "the shell has ended")
    wait_until(lambda: forward().stdout.readline(), "the next caller gets a command")
    assert not is_running(pids[0])


def test_a_command_gets_sigterm_first(serve, forward, tmp_path):
    serve(f"trap 'touch {tmp_path}/cleaned; exit' TERM; echo ready; sleep 600 & wait")
    caller = forward()
    assert caller.stdout.readline() == b"ready\n"

    caller.kill()
    wait_until((tmp_path / "cleaned").exists, "the command has cleaned up")


def test_all_bytes_pass_in_both_directions(mesh, name, serve):
    provider = serve('echo "$SINEW_CALL_NAME" >&2; cat')
    data = os.urandom(2 << 20)
    assert mesh[0].sinew("forward", name, input=data).stdout == data

    lines = {provider.stderr.readline().split()[0] for _ in range(2)}
    assert lines == {b"connection", name.encode()}


@pytest.mark.parametrize("code", [0, 3])
def test_the_output_of_a_command_that_ends_first_is_complete(mesh, name, serve, code):
    serve(f"head -c 1000000 /dev/zero; exit {code}")
    command = [SINEW, "forward", name, "--server", mesh[0].url("tls")]
    with open("/dev/zero", "rb") as endless:
        done = subprocess.run(command, env=environment(mesh[0].home), stdin=endless, capture_output=True, timeout=PATIENCE)

    assert len(done.stdout) == 1_000_000
    assert (done.returncode, b"exit status: 3" in done.stderr) == ((1, True) if code else (0, False)), done.stderr


def test_the_caller_ends_with_the_command_and_not_with_its_output(serve, forward, tmp_path):
    serve(f"echo bye; exec >&-; head -n 1 >{tmp_path}/late")
    caller = forward()
    assert caller.stdout.read() == b"bye\n"

    caller.stdin.write(b"still heard\n")
    assert caller.wait(PATIENCE) == 0, "although its input is open"
    assert (tmp_path / "late").read_text() == "still heard\n"


def test_the_command_of_a_call_ends_with_a_killed_provider(mesh, name, tmp_path):
    pid = tmp_path / "pid"
    with mesh[0].running("serve", name, "--exec", f"cat; echo $$ >{pid}; exec sleep 600") as provider:
        assert provider.stdout.readline()
        with mesh[0].running("call", name, "x", "--deadline=100s"):
            wait_until(lambda: pid.exists() and pid.read_text(), "the command runs")
            provider.kill()
            wait_until(lambda: not is_running(pid.read_text()), "the command has ended")


def test_both_commands_can_wait_for_their_node(nodes, name, start, tmp_path):
    url = f"unix://{tmp_path}/node.sock"
    commands = [("serve", name, "--stdio=cat"), ("forward", name, "--listen=0")]
    for command in commands:
        assert start(*command, "--server", url).wait(PATIENCE) == 5

    waiting = [start(*command, "--server", url, "--wait-for-node") for command in commands]
    for process in waiting:
        assert b"cannot connect yet" in process.stderr.readline()

    nodes.node(f"--listen={url}", listen=())
    assert [process.stdout.readline().split()[0] for process in waiting] == [b"serving", b"forwarding"]
