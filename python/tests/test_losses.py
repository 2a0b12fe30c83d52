"""A loss that the client or its embedded node knows of fails the program."""

import asyncio
import pathlib
import subprocess
import sys
from collections.abc import Callable

import pytest
from conftest import PATIENCE, command, program

import sinew

REFUSED = """
    import atexit
    atexit.register(print, "handler")
    sinew.blocking.connect().publish("orders.new", "x" * 100)
"""


def run(text: str) -> subprocess.CompletedProcess[str]:
    pathlib.Path("main.py").write_text(program(text)[1])
    return subprocess.run([sys.executable, "main.py"], capture_output=True, text=True, timeout=PATIENCE, check=False)


@pytest.fixture
def full_stream(hub: sinew.blocking.Client) -> None:
    command("stream", "create", "orders", "--keep-count=1", "--full=refuse")
    hub.publish_durable("orders.new", "first")


@pytest.mark.usefixtures("full_stream")
@pytest.mark.parametrize(("ending", "code"), [("", 1), ("sys.exit(0)", 1), ("raise SystemExit(7)", 7)])
def test_a_refused_message_fails_a_script_that_does_not_close(ending: str, code: int) -> None:
    done = run(REFUSED + f"    {ending}")
    assert (done.returncode, done.stdout) == (code, "handler\n")
    assert "at exit: a message was not stored" in done.stderr


@pytest.mark.usefixtures("full_stream")
@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_a_refused_message_fails_a_child_of_multiprocessing(method: str) -> None:
    done = run(f"""
        import multiprocessing

        def child():
            sinew.blocking.connect().publish("orders.new", "x")

        if __name__ == "__main__":
            process = multiprocessing.get_context("{method}").Process(target=child)
            process.start()
            process.join()
            print(process.exitcode)
    """)
    assert (done.returncode, done.stdout) == (0, "1\n")


@pytest.mark.parametrize(
    ("options", "ending", "code"),
    [
        ("", "", 1),
        ("", "client.close()", 1),
        ("", "with client: raise SystemExit(7)", 7),
        ("", "assert client.shutdown().discarded == 1", 0),
        ("data_dir='state'", "client.close()", 0),
    ],
)
def test_a_value_that_ends_with_an_offline_node_fails_its_script(
    meeting_point: str, options: str, ending: str, code: int
) -> None:
    done = run(f"""
        client = sinew.blocking.embedded(mesh="127.0.0.1:0", bootstrap="{meeting_point}", {options})
        client.publish("alarms.hall", "fire", retain=True)
        {ending}
    """)
    assert done.returncode == code, done.stderr
    assert ("has not reached its realm" in done.stderr) == (code != 0)


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_the_end_of_a_pool_loses_no_message(start: Callable[..., subprocess.Popen[str]], method: str) -> None:
    node = start(*program("print(sinew.blocking.embedded(listen='quic://127.0.0.1:0').node.addresses[0]); input()"))
    assert node.stdout
    url = node.stdout.readline().strip()

    with sinew.blocking.connect(url) as client, client.subscribe("rows") as rows:
        done = run(f"""
            import itertools, multiprocessing, signal, threading

            def task():
                client = sinew.blocking.connect("{url}", send_timeout=0.5)
                os.kill({node.pid}, signal.SIGSTOP)
                for sent in itertools.count():
                    try:
                        client.publish("rows", bytes(50_000))
                    except sinew.TimedOut:
                        return sent

            if __name__ == "__main__":
                with multiprocessing.get_context("{method}").Pool(1) as pool:
                    print(pool.apply(task))
                    threading.Timer(0.5, os.kill, ({node.pid}, signal.SIGCONT)).start()
        """)
        assert (done.returncode, done.stderr) == (0, "")
        assert all(rows.next(PATIENCE) for _ in range(int(done.stdout)))


@pytest.mark.parametrize("style", ["blocking", "asyncio"])
def test_a_subscription_counts_what_it_has_missed(hub: sinew.blocking.Client, style: str) -> None:
    count = 300

    def flood() -> None:
        for _ in range(count):
            hub.publish("rows", bytes(100_000))
        hub.publish("rows", b"end")
        hub.flush()

    def in_a_loop() -> tuple[int, int]:
        with hub.subscribe("rows") as rows:
            flood()
            return next(read for read, row in enumerate(rows) if row.payload == b"end"), rows.missed

    async def in_a_task() -> tuple[int, int]:
        async with sinew.connect() as client, client.subscribe("rows") as rows:
            flood()
            read = 0
            while (await anext(rows)).payload != b"end":
                read += 1
            return read, rows.missed

    read, missed = in_a_loop() if style == "blocking" else asyncio.run(in_a_task())
    assert missed == count - read > 0


def test_an_empty_text_deletes_no_retained_value(hub: sinew.blocking.Client) -> None:
    hub.publish_reported("note", "kept", retain=True)
    for publish in (hub.publish, hub.publish_reported, hub.publish_acked):
        with pytest.raises(sinew.InvalidArgument, match="empty text"):
            publish("note", "", retain=True)
    assert list(hub.retained("note")) == ["note"]

    hub.publish_reported("note", b"", retain=True)
    assert not hub.retained("note")
