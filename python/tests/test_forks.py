"""Forks that run none of Python's hooks, processes that are frozen or killed, and passing shortages."""

import os
import pathlib
import signal
import sys
import time
from typing import Any

import pytest
from conftest import PATIENCE, output, pause, program, wait_until

import sinew

needs_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
needs_root = pytest.mark.skipif(sys.platform != "linux" or os.geteuid() != 0, reason="needs root on Linux")

# The second is how uWSGI forks.
FORKS = ["os.fork()", "__import__('ctypes').PyDLL(None).fork()"]

ALONE = {"mesh.listen": "off"}

# A limit on threads does not bind root.
SHORTAGE = """
        import contextlib, resource

        @contextlib.contextmanager
        def shortage():
            usual = resource.getrlimit(resource.RLIMIT_NPROC)
            resource.setrlimit(resource.RLIMIT_NPROC, (1, usual[1]))
            os.setresuid(65534, 65534, 0)
            try:
                yield
            finally:
                os.setresuid(0, 0, 0)
                resource.setrlimit(resource.RLIMIT_NPROC, usual)
"""


def is_listed(client: sinew.blocking.Client, name: str) -> bool:
    try:
        return bool(client.lookup(name))
    except sinew.NotFound:
        return False


def test_a_child_that_is_forked_from_c_starts_afresh(hub: sinew.blocking.Client, start: Any) -> None:
    script = f"""
        client = sinew.blocking.connect()
        for connects in (False, True):
            if {FORKS[1]} == 0:
                try:
                    client.publish("a", "lost")
                except sinew.Forked:
                    print("refused")
                client.close()
                if connects:
                    sinew.blocking.connect().publish("a", "child")
                    sinew.blocking.embedded().flush()
                sys.exit()
            assert os.wait()[1] == 0
        client.publish("a", "parent")
    """
    messages = hub.subscribe("a")
    assert output(start(*program(script))) == "refused\n" * 2
    assert [messages.next().text for _ in range(2)] == ["child", "parent"]


@needs_linux
@pytest.mark.parametrize("fork", FORKS, ids=["python", "c"])
def test_a_child_keeps_its_own_sockets_and_nothing_of_a_killed_parent(
    hub: sinew.blocking.Client, start: Any, fork: str
) -> None:
    script = f"""
        import socket
        own, _ = socket.socketpair()
        sinew.blocking.connect().announce("resize")
        listen = ["quic://127.0.0.1:0", "tls://127.0.0.1:0"]
        node = sinew.blocking.embedded(data_dir="state", listen=listen, settings={ALONE}).node
        if {fork} == 0:
            own.send(b"open")
            print(*node.addresses[:2])
        sys.stdin.read()
    """
    parent = start("-Wignore", *program(script))
    addresses = parent.stdout.readline().split()
    assert is_listed(hub, "resize")

    parent.kill()
    parent.wait()
    killed = time.monotonic()
    wait_until(lambda: not is_listed(hub, "resize"))
    assert time.monotonic() - killed < 30, "only the lease or the idle timeout has ended the service"
    with sinew.blocking.embedded(data_dir="state", listen=addresses, settings=ALONE) as client:
        assert client.node.addresses[:2] == addresses


@pytest.mark.parametrize("scheme", ["quic", "tls"])
def test_the_first_message_and_call_after_a_freeze_arrive(start: Any, scheme: str) -> None:
    limits = {"limits.keep_alive": "200ms", "limits.idle_timeout": "2s"}
    with sinew.blocking.embedded(listen=f"{scheme}://127.0.0.1:0", settings=limits) as hub:
        hub.serve("echo", lambda body: body)
        messages = hub.subscribe("a")
        script = f"""
            client = sinew.blocking.connect("{hub.node.addresses[0]}")
            client.announce("function")
            print("ready")
            input()
            client.publish("a", "first")
            print(client.call("echo", "answered", result=str, timeout={PATIENCE}))
        """
        function = start(*program(script))
        assert function.stdout.readline() == "ready\n"

        pause(function)
        print("go", file=function.stdin, flush=True)
        wait_until(lambda: not is_listed(hub, "function"))
        function.send_signal(signal.SIGCONT)
        assert function.stdout.readline() == "answered\n"
        assert messages.next(PATIENCE).text == "first"


@needs_linux
def test_a_download_that_is_killed_leaves_no_file(hub: sinew.blocking.Client, start: Any) -> None:
    size = hub.objects("models").put("v1", bytes(1 << 20)).size
    models = pathlib.Path("models").absolute()
    models.mkdir()
    script = """
        objects = sinew.blocking.connect().objects("models")
        while True:
            objects.get_file("v1", "models")
    """
    worker = start(*program(script))

    def stops_in_download() -> bool:
        pause(worker)
        links = pathlib.Path(f"/proc/{worker.pid}/fd").iterdir()
        if any(link.readlink().parent == models and link.stat().st_size < size for link in links):
            return True
        worker.send_signal(signal.SIGCONT)
        return False

    wait_until(stops_in_download)
    worker.kill()
    worker.wait()
    assert set(os.listdir(models)) <= {"v1"}


@needs_root
def test_a_program_connects_and_starts_a_node_after_a_shortage_of_threads(start: Any) -> None:
    script = f"""{SHORTAGE}
        for is_first in (True, False):
            with shortage():
                try:
                    sinew.blocking.embedded(listen="tls://127.0.0.1:0")
                except (OSError, RuntimeError, sinew.Error):
                    print("failed", len(sinew._session.nodes))
            if is_first:
                sinew._session.prepare()
        sinew.blocking.embedded().flush()
    """
    out, _ = start(*program(script)).communicate(timeout=PATIENCE)
    assert out == "failed 0\n" * 2


@needs_root
def test_a_download_works_after_a_shortage_of_threads(
    sinew_client: sinew.blocking.Client, start: Any, tmp_path: pathlib.Path
) -> None:
    sinew_client.objects("models").put("v1", b"weights")
    script = f"""{SHORTAGE}
        models = sinew.blocking.connect().objects("models")
        with shortage(), contextlib.suppress(OSError, sinew.Error):
            models.get_file("v1", "v1")
        models.get_file("v1", "v1")
    """
    assert start(*program(script)).wait(PATIENCE) == 0
    assert (tmp_path / "v1").read_bytes() == b"weights"
