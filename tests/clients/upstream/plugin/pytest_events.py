"""A pytest plugin that selects tests and reports on them, as batch.py describes."""

import json
import os
import subprocess
import unittest.mock  # noqa: F401 (test_js.py uses it without importing it)
from collections.abc import Generator
from pathlib import Path

import pytest

reports: list[pytest.TestReport] = []


def emit(**event: str) -> None:
    with open(os.environ["SUITE_LOG"], "a") as log:
        log.write(f"\n@@event {json.dumps(event)}\n")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--start-server", action="store_true", help="for suites that expect a running server")


def pytest_collectreport(report: pytest.CollectReport) -> None:
    if report.failed:
        print(report.longreprtext)


@pytest.hookimpl(wrapper=True)
def pytest_runtestloop(session: pytest.Session) -> Generator[None, object, object]:
    if "SUITE_TESTS" not in os.environ:
        for item in session.items:
            emit(found=item.nodeid)
        session.items.clear()
        return (yield)
    wanted = set(json.loads(Path(os.environ["SUITE_TESTS"]).read_text()))
    session.items[:] = [item for item in session.items if item.nodeid in wanted]
    if session.config.getoption("--start-server"):
        # It ends with the batch's process namespace.
        command = ["nats-server", "--jetstream", "--addr", "127.0.0.1", "--port", "4222"]
        session.config.server = server = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
        if not any("Server is ready" in line for line in server.stderr):
            pytest.exit("the server did not start")
    return (yield)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    reports.append(report)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    emit(start=item.nodeid)
    reports.clear()
    result = yield
    if failed := [report for report in reports if report.failed]:
        crash = getattr(failed[0].longrepr, "reprcrash", None)
        detail = "\n".join(report.longreprtext + report.capstdout + report.capstderr for report in failed)
        emit(outcome="failed", reason=crash.message if crash else failed[0].longreprtext, detail=detail)
    elif skipped := [report for report in reports if report.skipped]:
        why = skipped[0].longrepr
        emit(outcome="skipped", reason=why[2] if isinstance(why, tuple) else "expected to fail")
    else:
        emit(outcome="passed")
    return result
