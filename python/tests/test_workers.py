"""Nodes that are embedded in the children of `multiprocessing`."""

import signal

import pytest
from conftest import PATIENCE, output, program, wait_until

import sinew


def test_forked_children_and_grandchildren_embed_nodes_of_their_own(start, meeting_point):
    family = f"""
        import multiprocessing

        def fork(target):
            process = multiprocessing.get_context("fork").Process(target=target)
            process.start()
            process.join()

        async def grandchild():
            async with sinew.embedded(mesh="{meeting_point}", wait_for_peers=2) as client:
                print(await client.call("parent", "grandchild", result=str, patient=True, timeout=60))

        def child():
            with sinew.blocking.embedded(mesh="{meeting_point}", wait_for_peers=1) as client:
                fork(lambda: asyncio.run(grandchild()))
                print(client.call("parent", "child", result=str, patient=True, timeout=60))

        with sinew.blocking.embedded(mesh="{meeting_point}") as client:
            client.serve("parent", lambda text: text.upper())
            fork(child)
    """
    assert output(start("-Wignore", *program(family))) == "GRANDCHILD\nCHILD\n"


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_the_workers_of_a_pool_deliver_their_messages_and_leave(start, meeting_point, tmp_path, method):
    (tmp_path / "main.py").write_text(program(f"""
        import functools, multiprocessing

        @functools.cache
        def client():
            client = sinew.blocking.embedded(mesh="{meeting_point}", wait_for_peers=1)
            client.serve("worker", lambda: "")
            return client

        def work(number):
            client().publish("results", number)
            client().flush()

        if __name__ == "__main__":
            with multiprocessing.get_context("{method}").Pool(3) as pool:
                pool.map(work, range(30))
    """)[1])  # fmt: skip

    with sinew.blocking.embedded(mesh=meeting_point) as client, client.subscribe("results") as results:
        client.serve("worker", lambda: "")
        assert start("main.py").wait(PATIENCE) == 0
        assert sorted(results.next(timeout=PATIENCE).json() for _ in range(30)) == list(range(30))

        # A worker that had not said goodbye would count as missing.
        wait_until(lambda: client.node.peers == [])
        wait_until(lambda: client.lookup_report("worker").complete)


@pytest.mark.parametrize(
    ("before", "after", "code"),
    [
        ("pass", "pass", -signal.SIGTERM),
        ("handle()", "pass", 7),
        ("pass", "handle()", 7),
        ("pass", "assert terminated(busy) == -signal.SIGTERM", -signal.SIGTERM),
    ],
)
def test_terminate_ends_a_busy_worker_or_runs_its_own_handler(start, meeting_point, before, after, code):
    boss = f"""
        import multiprocessing, signal

        def handle():
            signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))

        def terminated(target):
            reader, writer = multiprocessing.Pipe()
            process = multiprocessing.get_context("fork").Process(target=target, args=(writer,))
            process.start()
            reader.recv()
            process.terminate()
            process.join()
            return process.exitcode

        def busy(ready):
            ready.send(True)
            while signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
                time.sleep(0.01)
            sum(range(10**11))  # Holds the interpreter's lock, and runs no handler.

        def worker(ready):
            {before}
            sinew.blocking.embedded(mesh="{meeting_point}")
            {after}
            busy(ready)

        print(terminated(worker))
    """
    assert output(start("-Wignore", *program(boss))) == f"{code}\n"
