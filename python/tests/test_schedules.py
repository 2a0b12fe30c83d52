from datetime import UTC, datetime, timedelta

import pytest

import sinew
from sinew.blocking import Client


def test_a_schedule_gives_its_handler_typed_jobs(sinew_client: Client) -> None:
    seen = []

    def report(days: list[int], job: sinew.Attempt) -> None:
        assert job.ticks == int(job.headers.get("Sinew-Ticks", 1))
        seen.append((days, job.key, job.headers["team"], job.headers["Sinew-Schedule"]))

    queue = sinew_client.queue("reports")
    queue.schedule("often", [1, 7], every=timedelta(seconds=1), key="k", headers={"team": "a"})
    queue.run(report, max_jobs=1)
    assert seen == [([1, 7], "k", "a", "often")]

    queue.schedule("nightly", cron="30 2 * * *", time_zone="Asia/Tokyo")
    nightly, often = queue.schedules()
    assert (nightly.owner, nightly.owner_known, nightly.paused) == (None, True, False)
    assert (nightly.cron, nightly.time_zone, often.every, often.payload) == ("30 2 * * *", "Asia/Tokyo", 1, b"[1,7]")
    assert nightly.next > datetime.now(UTC) and nightly.next.hour == 17
    assert [queue.unschedule("often"), queue.unschedule("often")] == [True, False]


def test_a_schedule_needs_one_timing(sinew_client: Client) -> None:
    for options in [{}, {"every": 1, "cron": "@daily"}, {"every": 1, "time_zone": "UTC"}, {"every": 0}]:
        with pytest.raises(sinew.InvalidArgument, match="timing"):
            sinew_client.queue("reports").schedule("bad", **options)


def test_many_large_schedules_are_all_listed(sinew_client: Client) -> None:
    queue = sinew_client.queue("large")
    for number in range(20):
        queue.schedule(f"{number:02}", bytes([number]) * 47 * 1024, every=3600)
    assert [schedule.payload[-1] for schedule in queue.schedules()] == list(range(20))
