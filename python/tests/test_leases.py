import asyncio
import pathlib
import threading

import pytest
from conftest import PATIENCE, command, program, until, wait_until

import sinew


def test_an_earlier_delivery_cannot_touch_the_next(sinew_client):
    queue = sinew_client.queue("jobs")
    queue.push("a")
    with queue.work(ack_wait=1) as jobs:
        first = jobs.next(PATIENCE)
        queue.work(ack_wait=3600).close()
        second = jobs.next(PATIENCE)
        with pytest.raises(sinew.JobLost):
            first.progress()

        first.nak()
        assert second.renew() == 3600
        second.ack()


@pytest.mark.parametrize("in_thread", [False, True])
async def test_a_cancel_stops_the_handler_and_frees_the_id(client, in_thread):
    steps = []

    def handle(job):
        steps.append(job.text)
        wait_until(lambda: job.text == "new" or job.cancelled)
        steps.append("ended")

    async def handle_in_task(job):
        steps.append(job.text)
        try:
            await asyncio.sleep(0 if job.text == "new" else 2 * PATIENCE)
        finally:
            await asyncio.sleep(0.05)
            steps.append("ended")

    queue = client.queue("jobs")
    old = await queue.push("old", id="a")
    async with queue.runner(handle if in_thread else handle_in_task, order_by="key", concurrency=2, ack_wait=6):
        await until(lambda: steps)
        assert [await queue.cancel(seq) for seq in (0, old.seq, old.seq)] == [False, True, False]
        await queue.push("new", id="a")
        await until(lambda: len(steps) == 4)
    assert steps == ["old", "ended", "new", "ended"]


def test_a_thread_keeps_its_key_after_its_time_limit(sinew_client, caplog):
    done = []

    def handle(job):
        if job.text == "paid":
            wait_until(lambda: "other" in done and "job 1 runs on" in caplog.text)
        done.append(job.text)

    queue = sinew_client.queue("jobs")
    for text, key in ("paid", "a"), ("shipped", "a"), ("other", "b"):
        queue.push(text, key=key)
    with queue.runner(handle, order_by="key", time_limit=0.5, max_deliveries=1):
        wait_until(lambda: len(done) == 3)
    assert done == ["other", "paid", "shipped"]


def test_after_a_crash_each_last_attempt_runs_alone(hub, start):
    queue = hub.queue("jobs")
    for text in "abc":
        queue.push(text)
    work = "sinew.blocking.connect().queue('jobs').run(lambda: time.sleep(600), concurrency=3, max_deliveries=2)"
    crashing = start(*program(work))
    wait_until(lambda: len(queue.jobs("running")) == 3)
    crashing.kill()

    steps = []

    def handle(job):
        steps.append(job.text)
        threading.Event().wait(0.1)
        steps.append(job.text)

    queue.run(handle, concurrency=3, max_jobs=3)
    assert "".join(steps) == "aabbcc"


def test_an_acknowledgement_outlasts_its_timeout(start, tmp_path: pathlib.Path):
    url = f"unix://{tmp_path}/s"
    node_program = program(f"sinew.blocking.embedded(data_dir='state', listen='{url}').wait_closed()")
    node = start(*node_program)

    with sinew.blocking.connect(url, wait=True, stream_timeout=PATIENCE) as patient:
        patient.queue("jobs").push("a")
        with sinew.blocking.connect(url, stream_timeout=3) as client, client.queue("jobs").work() as jobs:
            job = jobs.next(PATIENCE)
            node.kill()
            node.wait()
            with pytest.raises(sinew.TimedOut):
                job.ack()

            start(*node_program)
            wait_until(lambda: not patient.queue("jobs").jobs())


def test_a_requeue_is_for_one_consumer_and_a_republish_for_all(sinew_client):
    orders = sinew_client.stream("orders")
    orders.create()
    sinew_client.publish_durable("orders.new", "a")
    with orders.consume("gone") as gone, orders.consume("mail") as mail:
        gone.next(PATIENCE).term()
        mail.next(PATIENCE).term()
        orders.remove_consumer("gone")

        with pytest.raises(sinew.NotFound, match="gone"):
            sinew_client.dead_letters("orders").requeue()
        with mail.next(PATIENCE) as again:
            assert (again.topic, again.seq, again.deliveries, orders.info().messages) == ("orders.new", 1, 1, 1)

        assert "1 dead letter" in command("queue", "requeue", "orders", "--republish")
        assert mail.next(PATIENCE).seq == 2


def test_a_command_ends_with_its_job_and_with_its_worker(sinew_client, start):
    for text in "ab":
        sinew_client.queue("jobs").push(text)
    worker = start("-m", "sinew", "queue", "work", "jobs", "--ack-wait=6s", "--exec", 'echo "$(cat)"; sleep 600; true')
    assert worker.stdout.readline() == "a\n"
    command("queue", "cancel", "jobs", "1")
    assert worker.stdout.readline() == "b\n"

    # The pipes close only when each `sleep` has ended too.
    worker.kill()
    worker.communicate(timeout=PATIENCE)


async def test_a_task_group_does_not_hide_giving_up(client):
    async def give_up():
        raise sinew.GiveUp("no such user")

    async def handle():
        async with asyncio.TaskGroup() as group:
            group.create_task(give_up())

    await client.queue("jobs").push("a")
    await client.queue("jobs").run(handle, max_jobs=1)
    assert [letter.error for letter in await client.dead_letters("jobs").list()] == ["no such user"]
