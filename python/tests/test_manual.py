"""The programs of the manual, and the examples."""

import contextlib
import http.client
import json
import os
import pathlib
import re
import signal
import textwrap

import pytest
from conftest import output, pause, wait_until

# `.ci/compatibility` names a directory with the last release's pages and examples.
MANUAL = pathlib.Path(os.environ.get("MANUAL_DIR") or pathlib.Path(__file__).resolve().parents[2])
EXAMPLES = MANUAL / "examples/python"
PROGRAM = re.compile(r"^```python\n(.*?)^```\n(?:\n```text\n(.*?)^```)?", re.MULTILINE | re.DOTALL)
PAGES_WITH_PROGRAMS = [
    "README.md",
    "python/README.md",
    "docs/guides/embedding.md",
    "docs/guides/buckets.md",
    "docs/guides/python.md",
    "docs/guides/queues.md",
    "docs/start/python-tutorial.md",
]
if (MANUAL / "docs/guides/connect.md").exists():  # The last release's manual lacks this page.
    PAGES_WITH_PROGRAMS.append("docs/guides/connect.md")


def is_run(page, text):
    """A whole program is run. Any other block is a fragment, which may use `sinew`, `client` and `await`."""
    return page in PAGES_WITH_PROGRAMS and ("import sinew\n" in text or text.startswith("def test_"))


def interrupt(process):
    process.send_signal(signal.SIGINT)
    output(process)


@pytest.mark.parametrize("page", PAGES_WITH_PROGRAMS)
def test_the_programs_print_what_the_page_says(page, hub, start, meeting_point, tmp_path):
    programs, running = PROGRAM.findall((MANUAL / page).read_text()), []
    programs = [(text, printed) for text, printed in programs if is_run(page, text)]
    assert programs
    for number, (text, printed) in enumerate(programs):
        path = tmp_path / f"test_{number}.py"
        path.write_text(text.replace("mesh=True", f'mesh="{meeting_point}"'))
        if text.startswith("def test_"):
            assert "1 passed" in output(start("-m", "pytest", "-p", "no:asyncio", path))
        elif "KeyboardInterrupt" in text or (").run(" in text and not printed):
            running.append(start(path))
            assert running[-1].stdout.readline()
        else:
            assert output(start(path)) == printed
    for process in running:
        interrupt(process)


def test_the_fragments_of_the_guides_have_the_right_types(start, tmp_path):
    guides = [str(path.relative_to(MANUAL)) for path in MANUAL.glob("docs/guides/*.md")]
    files = []
    for page in sorted({*guides, *PAGES_WITH_PROGRAMS}):
        for number, (text, _) in enumerate(PROGRAM.findall((MANUAL / page).read_text()), 1):
            if not is_run(page, text):
                files.append(tmp_path / f"{re.sub('[^a-zA-Z]', '_', page)}_{number}.py")
                body = textwrap.indent(text, "    ")
                files[-1].write_text(f"import sinew\nasync def fragment(client: sinew.Client) -> None:\n{body}")
    assert len(files) > 20

    # The library of the MCP example is not installed.
    (tmp_path / "mypy.ini").write_text("[mypy]\n[mypy-mcp.*]\nignore_missing_imports = True\n")
    report, errors = start("-m", "mypy", "--check-untyped-defs", *files).communicate()
    assert report.startswith("Success"), report + errors


def test_the_web_service_calls_its_worker(hub, start):
    web = start("-m", "uvicorn", "--app-dir", EXAMPLES, "--port", "0", "web:app")
    port = next(found for line in web.stderr if (found := re.search(r"http://127.0.0.1:(\d+)", line)))[1]

    def post(text):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", int(port))) as connection:
            connection.request("POST", "/words", json.dumps({"text": text}), {"content-type": "application/json"})
            response = connection.getresponse()
            return response.status, json.load(response)

    assert post("a")[0] == 503
    worker = start(EXAMPLES / "web.py")
    assert worker.stdout.readline()
    assert post("to be or not to") == (200, {"total": 5, "most_common": "to"})
    assert post("") == (422, {"detail": "the text has no words"})
    interrupt(worker)


def test_the_job_queue_retries_and_gives_up(hub, start):
    assert output(start(EXAMPLES / "jobs.py", "failed")) == ""
    output(start(EXAMPLES / "jobs.py", "push", "cat.png", "notes.txt"))
    worker = start(EXAMPLES / "jobs.py", "work")
    assert "resized cat.png" in worker.stdout.readline()
    wait_until(lambda: "3 attempts: OSError: cannot read notes.txt" in output(start(EXAMPLES / "jobs.py", "failed")))
    worker.send_signal(signal.SIGINT)
    assert worker.wait() == 0


def test_the_bank_books_each_transfer_once_while_workers_are_paused_and_killed(hub, start):
    bank = EXAMPLES / "bank.py"
    output(start(bank, "order", "50"))
    paused = start(bank, "work")
    assert paused.stdout.readline()
    pause(paused)

    output(start(bank, "order", "50"))
    killed = start(bank, "work")
    assert killed.stdout.readline()
    killed.kill()

    start(bank, "work")
    wait_until(lambda: hub.queue("transfers").info().messages == 0)
    paused.send_signal(signal.SIGCONT)
    paused.send_signal(signal.SIGINT)
    paused.communicate()
    assert output(start(bank, "audit")) == "100 booked, 0 open, sum 0\n"


def test_the_sensor_follows_its_subscriber(hub, start):
    sensor = start(EXAMPLES / "sensor.py")
    assert sensor.stdout.readline()
    assert hub.subscribe("sensors.load", every=0.2).next().json()["every"] >= 0.2
    interrupt(sensor)


def test_robots_meet_without_a_server_and_outlive_the_first(start, meeting_point):
    def robot(name, *options):
        return start(EXAMPLES / "robot.py", name, "--mesh", meeting_point, *options)

    def prints(process, *texts):
        missing = set(texts)
        while missing:
            line = process.stdout.readline()
            assert line
            missing = {text for text in missing if not line.startswith(text)}

    ada = robot("ada")
    bob = robot("bob", "--speed", "3")
    prints(ada, "met bob, whose battery is at", "bob is at", "driving at 3 m/s")
    prints(bob, "met ada, whose battery is at", "ada is at")

    interrupt(ada)
    prints(bob, "ada has left")
    prints(robot("cho"), "met bob, whose battery is at", "bob is at", "driving at 3 m/s")
