"""Programs whose event loop stops running, or that get a SIGTERM which they do not handle."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, program, wait_until

import sinew

WORKER = """
    sinew._pulse.STUCK_SECONDS = 3

    async def stick():
        print("stuck")
        return input()

    async def who():
        return "stuck"

    async def work(job: str):
        print("began", job)
        if job == "long":
            input()

    async def main():
        async with sinew.connect() as client:
            await client.announce("workers.one")
            await client.serve("stick", stick)
            await client.serve("who", who)
            async with client.queue("jobs").runner(work, concurrency=4, ack_wait=1, max_deliveries=1):
                print("ready")
                await client.wait_closed()

    asyncio.run(main())
"""


def started(start, text, *arguments):
    process = start(*program("    import sinew._pulse\n" + text), *arguments)
    assert process.stdout.readline() == "ready\n", process.stderr.read()
    return process


def test_a_stuck_program_gives_back_what_it_has_not_begun_and_returns(hub, start):
    worker = started(start, WORKER)
    with ThreadPoolExecutor() as threads:
        running = threads.submit(hub.call, "stick", timeout=PATIENCE)
        assert worker.stdout.readline() == "stuck\n"
        waiting = threads.submit(hub.call, "who", patient=True, timeout=PATIENCE)
        hub.queue("jobs").push("short")

        wait_until(lambda: not hub.services())
        with hub.serve("who", lambda: "healthy"):
            assert waiting.result() == b"healthy"

        with hub.queue("jobs").work() as jobs:
            job = jobs.next(PATIENCE)
            assert (job.text, job.deliveries) == ("short", 1)
            job.ack()

        print("free", file=worker.stdin, flush=True)
        assert running.result() == b"free"

    wait_until(lambda: len(hub.services()) == 3)
    assert hub.call("who", patient=True, timeout=PATIENCE) == b"stuck"
    hub.queue("jobs").push("next")
    assert worker.stdout.readline() == "began next\n"


def test_a_job_that_blocks_the_loop_for_longer_than_its_lease_runs_once(hub, start):
    worker = started(start, WORKER)
    queue = hub.queue("jobs")
    queue.push("long")
    assert worker.stdout.readline() == "began long\n"

    with queue.runner(lambda job: pytest.fail("it has run twice")):
        wait_until(lambda: not hub.services())
        assert [(job.state, job.attempts) for job in queue.jobs()] == [("running", 1)]

        print(file=worker.stdin, flush=True)
        wait_until(lambda: queue.info().messages == 0)
    assert worker.poll() is None


SENSOR = """
    client = sinew.blocking.embedded(mesh=sys.argv[1], wait_for_peers=1)
    if sys.argv[2] == "after a runner":
        client.queue("jobs").run(lambda job: None, max_jobs=1)

    orders = client.subscribe("orders")
    client.settle(60)
    for _ in range(200):
        client.publish("pictures", bytes(2000))
    client.flush()

    print("ready")
    sum(range(10**15))
"""


@pytest.mark.parametrize("when", ["at the start", "after a runner"])
def test_sigterm_closes_the_node_also_during_a_long_call_into_c(start, meeting_point, when):
    with (
        sinew.blocking.embedded(mesh=meeting_point, data_dir="state") as client,
        client.subscribe("pictures") as pictures,
    ):
        client.queue("jobs").push("one")
        sensor = started(start, SENSOR, meeting_point, when)
        sensor.terminate()
        assert sensor.wait(PATIENCE) == -signal.SIGTERM

        assert all(pictures.next(PATIENCE) for _ in range(200))
        wait_until(lambda: not client.node.peers)

        # A node that was killed would count as one that may have missed the message.
        assert client.publish_acked("orders").unreachable == 0


def test_the_fixture_needs_none_of_the_logins_of_a_service(sinew_client):
    for login in ({"identity": "missing.id"}, {"user": "ann", "password": "secret", "pin": "of the real realm"}):
        with sinew.blocking.connect(**login) as client:
            assert client.connection.node == sinew_client.node.id
