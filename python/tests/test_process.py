"""Exit, fork, signals and threads."""

import asyncio
import os
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import output, program, wait_until

import sinew

EXITS = int(os.environ.get("TEST_EXITS", "24"))
LEAVES_EVERYTHING_OPEN = """
    import threading
    number = int(sys.argv[1])

    async def main():
        client = await sinew.embedded()
        messages, begun = await client.subscribe("a"), asyncio.Event()

        @client.serve("never")
        async def never():
            begun.set()
            await asyncio.Event().wait()

        main.tasks = [asyncio.create_task(anext(messages, None)), asyncio.create_task(client.call("never"))]
        await begun.wait()

    def flood(client):
        try:
            while True:
                client.publish("a", "x")
                client.call("echo", "x")
        except sinew.Error:
            pass

    if number % 2:
        asyncio.run(main())
    else:
        client, begun = sinew.blocking.embedded(data_dir=f"{number}" if number % 4 else None), threading.Event()
        client.serve("echo", lambda body: begun.set() or body)
        threading.Thread(target=list, args=[client.subscribe("a")], daemon=True).start()
        threading.Thread(target=flood, args=[client], daemon=True).start()
        begun.wait()
    sinew.blocking.connect().publish("last-words", number)
    if number % 3:
        sys.exit()
"""


@pytest.mark.timeout(120 + 2 * EXITS)
def test_processes_exit_cleanly_with_everything_open_and_send_what_is_queued(hub, start):
    last_words = hub.subscribe("last-words")
    with ThreadPoolExecutor(4) as pool:
        outputs = pool.map(lambda number: output(start(*program(LEAVES_EVERYTHING_OPEN), str(number))), range(EXITS))
        assert set(outputs) == {""}
    assert sorted(last_words.next().json() for _ in range(EXITS)) == list(range(EXITS))


def test_a_forked_child_starts_afresh_and_leaves_the_parent_alone(hub, start):
    forks = """
        async def main():
            client = await sinew.embedded(data_dir="state")
            messages = await client.subscribe("a")
            await client.queue("jobs").push("job")
            job = await (await client.queue("jobs").work()).next()
            blocking = sinew.blocking.connect(client.node.url)
            for _ in range(5):
                if os.fork() == 0:
                    for use in (lambda: blocking.publish("a"), blocking.flush, lambda: client.node.peers):
                        try:
                            use()
                        except sinew.Forked:
                            print("refused")
                    blocking.close()
                    del messages, job, blocking
                    with sinew.blocking.connect() as own, sinew.blocking.embedded() as node:
                        own.publish("child", own.id)
                    os._exit(0)
                assert os.wait()[1] == 0
            await client.publish("a", "alive")
            await job.ack()
            print((await messages.next()).text, job.deliveries)

        asyncio.run(main())
    """
    children = hub.subscribe("child")
    assert output(start("-Wignore", *program(forks))) == "refused\n" * 15 + "alive 1\n"
    assert len({children.next().text for _ in range(5)}) == 5


def test_a_child_that_exits_normally_closes_nothing_of_its_parent(hub, start):
    forks = """
        with sinew.blocking.connect() as client:
            client.serve("echo", lambda body: body)
            if os.fork() == 0:
                sys.exit()
            assert os.wait()[1] == 0
            print(client.call("echo", "alive", result=str))
    """
    assert output(start("-Wignore", *program(forks))) == "alive\n"


def test_a_child_keeps_neither_the_directory_nor_the_ports_of_a_killed_parent(start):
    forks = """
        client = sinew.blocking.embedded(data_dir="state", listen=["quic://127.0.0.1:0", "tls://127.0.0.1:0"])
        if os.fork() == 0:
            print(*client.node.addresses[:2])
        sys.stdin.read()
    """
    parent = start(*program(forks))
    addresses = parent.stdout.readline().split()
    parent.kill()
    parent.wait()
    with sinew.blocking.embedded(data_dir="state", listen=addresses) as client:
        assert client.node.addresses[:2] == addresses


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_a_child_of_multiprocessing_sends_what_is_queued(hub, start, tmp_path, method):
    (tmp_path / "main.py").write_text(program(f"""
        import multiprocessing

        def child():
            client = sinew.blocking.connect()
            for number in range(5000):
                client.publish("a", number)

        if __name__ == "__main__":
            sinew.blocking.connect()
            process = multiprocessing.get_context("{method}").Process(target=child)
            process.start()
            process.join()
    """)[1])  # fmt: skip
    messages = hub.subscribe("a")
    assert output(start("-Wignore", "main.py")) == ""
    assert [messages.next().json() for _ in range(5000)] == list(range(5000))


@pytest.mark.parametrize(
    "wait",
    [
        "client.call('never', timeout=300)",
        "list(client.subscribe('a'))",
        "client.wait_closed()",
        "client.queue('jobs').work().next()",
        "asyncio.run(in_loop())",
    ],
)
def test_ctrl_c_interrupts_a_wait(hub, start, wait):
    process = start(*program(f"""
        async def in_loop():
            async with sinew.connect() as client:
                await client.call("never", timeout=300)

        try:
            with sinew.blocking.connect() as client:
                print(input())
                {wait}
        except KeyboardInterrupt:
            print("interrupted")
    """))  # fmt: skip
    calls = []

    @hub.serve("never")
    def never(request: sinew.Request):
        calls.append(request)
        wait_until(lambda: request.cancelled)

    print("go", file=process.stdin, flush=True)
    assert process.stdout.readline() == "go\n"
    if "never" in wait or "in_loop" in wait:
        wait_until(lambda: calls)
    wait_until(lambda: is_asleep(process))
    process.send_signal(signal.SIGINT)
    assert output(process) == "interrupted\n"
    wait_until(lambda: all(request.cancelled for request in calls))


def is_asleep(process):
    state = subprocess.check_output(["ps", "-o", "state=", "-p", str(process.pid)], text=True)
    # macOS calls a process idle when it has slept for long.
    return state.strip().startswith(("S", "I"))


def test_a_signal_handler_may_close_the_client_that_it_interrupts(hub, start):
    process = start(*program("""
        import signal
        client = sinew.blocking.connect()
        signal.signal(signal.SIGTERM, lambda *_: client.close())
        serving = client.serve("echo", lambda body: body)
        print("ready")
        serving.wait_closed()
    """))  # fmt: skip
    assert process.stdout.readline() == "ready\n"
    wait_until(lambda: is_asleep(process))
    process.terminate()
    assert output(process) == ""


def test_two_loops_in_two_threads_share_a_client_that_outlives_its_first_loop(sinew_client):
    sinew_client.serve("echo", lambda body: body)
    client, both = asyncio.run(sinew.connect()), threading.Barrier(2)

    async def calls(name):
        both.wait()
        return await asyncio.gather(*(client.call("echo", f"{name}{n}", result=str) for n in range(200)))

    with ThreadPoolExecutor(2) as pool:
        results = list(pool.map(lambda name: asyncio.run(calls(name)), "ab"))
    assert results == [[f"{name}{n}" for n in range(200)] for name in "ab"]
    asyncio.run(client.close())


def test_loops_that_have_ended_leave_no_descriptors(sinew_node):
    client = asyncio.run(sinew.connect())
    before = len(os.listdir("/dev/fd"))
    for _ in range(50):
        asyncio.run(client.flush())
    assert len(os.listdir("/dev/fd")) < before + 10
    asyncio.run(client.close())


async def test_the_blocking_client_works_inside_a_running_loop(sinew_client):
    sinew_client.serve("letters", lambda word: (yield from word.decode()))
    assert list(sinew_client.call_stream("letters", "ab", result=str)) == ["a", "b"]


SIGNALS_ANOTHER_THREAD = """
    import signal, threading

    def handle(job):
        threading.Timer(0.3, signal.raise_signal, [signal.SIGTERM]).start()

    async def main():
        async with sinew.connect() as client:
            await client.queue("jobs").run(handle)

    if sys.argv[1] == "asyncio":
        asyncio.run(main())
    else:
        sinew.blocking.connect().queue("jobs").run(handle)
    print("stopped")
"""


@pytest.mark.parametrize("style", ["asyncio", "blocking"])
def test_a_signal_that_another_thread_gets_stops_a_runner(hub, start, style):
    hub.queue("jobs").push("one")
    assert output(start(*program(SIGNALS_ANOTHER_THREAD), style)) == "stopped\n"


def test_200_threads_wait_at_once_with_256_open_files_also_in_a_forked_child(start):
    calls = """
        import resource, threading, warnings
        from concurrent.futures import ThreadPoolExecutor

        # The default of macOS. The hard limit too, so that nothing can raise it.
        resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256))

        def call_from_threads():
            with sinew.blocking.embedded() as client, ThreadPoolExecutor(200) as pool:
                # No call is answered before all threads wait.
                all_waiting = threading.Barrier(200, timeout=50)

                @client.serve("double", concurrency=200)
                def double(number: int) -> int:
                    all_waiting.wait()
                    return 2 * number

                results = pool.map(lambda number: client.call("double", number, result=int, timeout=50), range(200))
                print(list(results) == list(range(0, 400, 2)))

        call_from_threads()
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            child = os.fork()
        if child == 0:
            call_from_threads()
        else:
            os.waitpid(child, 0)
    """
    assert output(start(*program(calls))) == "True\nTrue\n"
