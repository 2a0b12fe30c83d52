import asyncio
import json
import pathlib
import signal
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from subprocess import Popen

import pytest
from conftest import PATIENCE, command, output, program, until, wait_until

import sinew
from sinew.blocking import Client

Start = Callable[..., Popen[str]]


@dataclass
class Mail:
    to: str


def test_a_runner_outlives_its_handler_and_dead_letters_say_why(sinew_client: Client) -> None:
    def send(mail: Mail, job: sinew.Attempt) -> None:
        match mail.to:
            case "bug":
                raise KeyError("smtp")
            case "gone":
                raise sinew.GiveUp("no such user")
            case "exit":
                sys.exit(3)
            case "busy" if job.deliveries == 1:
                raise sinew.Retry(delay=0.01)

    queue = sinew_client.queue("mail")
    for job in [Mail("bug"), Mail("gone"), Mail("exit"), [1], Mail("busy"), Mail("ann")]:
        queue.push(job)
    queue.run(send, max_deliveries=2, max_jobs=9)

    dead = sinew_client.dead_letters("mail")
    letters = sorted(dead.list(), key=lambda letter: letter.source)
    assert [(letter.attempts, letter.error.partition(" (")[0]) for letter in letters] == [
        (2, "KeyError: 'smtp'"),
        (1, "no such user"),
        (2, "SystemExit: 3"),
        (1, "invalid job: expected Mail, not [1]"),
    ]
    assert (dead.requeue(letters[0].seq), dead.discard(), queue.purge()) == (1, 3, 1)


def test_a_failed_job_waits_for_its_backoff(sinew_client: Client) -> None:
    queue = sinew_client.queue("jobs")
    queue.push("a")
    queue.run(lambda: 1 / 0, backoff=[0, 3600], max_jobs=2)

    [job] = queue.jobs()
    assert (job.state, job.attempts) == ("retrying", 2) and "ZeroDivisionError" in job.error
    assert job.due.timestamp() > time.time() + 1800


async def test_a_handler_that_has_not_run_finishes_no_job(client: sinew.Client) -> None:
    await client.queue("jobs").push("a")
    await client.queue("jobs").run(lambda job: asyncio.sleep(0), max_jobs=1, max_deliveries=1)
    assert "coroutine" in (await client.dead_letters("jobs").list())[0].error


@pytest.mark.parametrize("in_thread", [False, True])
async def test_a_time_limit_frees_the_handler(client: sinew.Client, in_thread: bool) -> None:
    begun: list[sinew.Attempt] = []
    over = threading.Event()

    def hang(job: sinew.Attempt) -> None:
        begun.append(job)
        over.wait()

    async def hang_in_task(job: sinew.Attempt) -> None:
        begun.append(job)
        await asyncio.Event().wait()

    await client.queue("jobs").push("a")
    async with client.queue("jobs").runner(hang if in_thread else hang_in_task, time_limit=0.3, max_deliveries=2):
        await until(lambda: len(begun) == 2)
    over.set()

    assert all(job.cancelled for job in begun)
    assert "time limit" in (await client.dead_letters("jobs").list())[0].error


def test_a_running_job_is_renewed(sinew_client: Client) -> None:
    def wait_for_renewal() -> None:
        [first] = queue.jobs()
        wait_until(lambda: [job for job in queue.jobs("running") if job.due > first.due])

    queue = sinew_client.queue("jobs")
    queue.push("a")
    queue.run(wait_for_renewal, ack_wait=9, max_jobs=1)
    assert queue.jobs() == []

    queue.push("b")
    with queue.work() as jobs, jobs.next():
        wait_for_renewal()


@pytest.mark.parametrize("concurrency", [1, 8])
def test_a_long_job_holds_back_neither_results_nor_other_jobs(sinew_client: Client, concurrency: int) -> None:
    begun: list[tuple[int, int]] = []
    over = threading.Event()

    def handle(number: int, job: sinew.Attempt) -> None:
        begun.append((number, job.deliveries))
        if number == 500:
            over.wait(2 * PATIENCE)

    queue = sinew_client.queue("jobs")
    for receipt in [queue.send(number) for number in range(1000)]:
        receipt.wait()

    with queue.runner(handle, concurrency=concurrency, ack_wait=3600):
        wait_until(lambda: (500, 1) in begun and queue.info().messages <= 500)
        with queue.runner(handle):
            wait_until(lambda: queue.info().messages == 1)
        over.set()

    assert sorted(begun) == [(number, 1) for number in range(1000)]
    assert queue.jobs() == []


def test_with_job_does_not_renew_a_chosen_ack_wait(sinew_client: Client) -> None:
    queue = sinew_client.queue("jobs")
    queue.push("a")
    with queue.work(ack_wait=1) as jobs, jobs.next() as first, jobs.next(PATIENCE) as again:
        assert first.seq == again.seq


async def test_the_jobs_of_a_key_run_in_order(client: sinew.Client) -> None:
    steps: dict[str | None, list[int]] = {"a": [], "b": []}

    async def step(number: int, job: sinew.Attempt) -> None:
        await asyncio.sleep((5 - number) / 200)
        steps[job.key].append(number)

    queue = client.queue("jobs")
    for key in steps:
        for number in range(5):
            await queue.push(number, key=key)

    await queue.run(step, order_by="key", concurrency=8, max_jobs=10)
    assert steps == {"a": [0, 1, 2, 3, 4], "b": [0, 1, 2, 3, 4]}
    assert await queue.order() == "topic"


@pytest.mark.parametrize("style", ["blocking", "asyncio"])
def test_sigterm_finishes_what_runs_and_returns_the_rest(sinew_client: Client, start: Start, style: str) -> None:
    queue = sinew_client.queue("jobs")
    for receipt in [queue.send(number) for number in range(50)]:
        receipt.wait()

    worker = start(*program(f"""
        import signal

        def handle(number: int):
            if number == 30:
                print("running")
                while signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL:
                    time.sleep(0.01)

        async def main():
            async with sinew.connect() as client:
                await client.queue("jobs").run(handle)

        asyncio.run(main()) if "{style}" == "asyncio" else sinew.blocking.connect().queue("jobs").run(handle)
    """))  # fmt: skip
    assert worker.stdout.readline() == "running\n"
    worker.send_signal(signal.SIGTERM)
    output(worker)

    left = queue.jobs()
    assert 31 not in [job.seq for job in left] and 50 in [job.seq for job in left]
    assert {job.attempts for job in left} == {0}


def test_a_runner_outlives_an_outage_and_starts_no_job_twice(start: Start, tmp_path: pathlib.Path) -> None:
    url = f"unix://{tmp_path}/s"
    node_program = program(f"sinew.blocking.embedded(data_dir='state', listen='{url}').wait_closed()")
    node = start(*node_program)
    begun = []

    def handle(text: str) -> None:
        begun.append(text)
        wait_until(lambda: "after" in begun)

    with sinew.blocking.connect(url, wait=True, stream_timeout=PATIENCE) as client:
        queue = client.queue("jobs")
        queue.push("before")
        with queue.runner(handle, concurrency=2):
            wait_until(lambda: begun)
            node.kill()
            node.wait()
            start(*node_program)
            queue.push("after")
            wait_until(lambda: not queue.jobs())
    assert begun == ["before", "after"]


def test_a_runner_ends_with_its_queue(sinew_client: Client) -> None:
    runner = sinew_client.queue("jobs").runner(print)
    sinew_client.queue("jobs").remove()
    with pytest.raises(sinew.NotFound):
        runner.wait_closed()


@pytest.mark.parametrize("is_async", [False, True])
async def test_a_runner_that_has_ended_fails_the_wait_of_its_client(client: sinew.Client, is_async: bool) -> None:
    async def handle(job: str) -> None: ...

    runner = await client.queue("jobs").runner(handle if is_async else print)
    await client.queue("jobs").remove()
    with pytest.raises(sinew.NotFound):
        await asyncio.wait_for(client.wait_closed(), PATIENCE)

    # A program that has caught the runner's own error may go on.
    with pytest.raises(sinew.NotFound):
        await runner.wait_closed()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(client.wait_closed(), 0.1)


def test_the_command_stores_its_stderr_and_has_a_time_limit(sinew_client: Client) -> None:
    sinew_client.queue("jobs").push("a", key="ann")
    work = ["queue", "work", "jobs", "--count=1", "--json", "--max-deliveries=2"]

    assert json.loads(command(*work, "--exec", 'echo "no $SINEW_JOB_KEY" >&2; exit 7'))["exit_code"] == 7
    assert sinew_client.queue("jobs").jobs()[0].error == "exit status: 7: no ann"

    assert json.loads(command(*work, "--exec", "sleep 600", "--time-limit=100ms"))["exit_code"] == 137
    assert "time limit" in sinew_client.dead_letters("jobs").list()[0].error
