"""The Python package under real uWSGI, gevent and eventlet. `.ci/hosts` runs these tests."""

import inspect
import os
import pathlib
import socket
import subprocess
import sys
import urllib.request

import pytest

import sinew

PATIENCE = 60

APPLICATION = """
    import atexit, functools, sinew

    inherited = sinew.blocking.connect()

    @functools.cache
    def client() -> sinew.blocking.Client:
        atexit.register(lambda: client().publish("left", client().call("echo", "last words")))
        return sinew.blocking.connect()

    def application(environ, start_response):
        try:
            inherited.publish("pages.viewed", "lost")
            outcome = "no error"
        except sinew.Forked:
            outcome = "refused"

        client().publish("pages.viewed", environ["PATH_INFO"])
        start_response("200 OK", [])
        return [client().call("echo", outcome)]
"""

PATCHES = {
    "gevent": "import gevent.monkey; gevent.monkey.patch_all()",
    "eventlet": "import eventlet; eventlet.monkey_patch()",
}

GREEN_WORKER = """
    import os, sys, threading, time

    def in_threads(work, count):
        results = []
        threads = [threading.Thread(target=lambda: results.append(work())) for _ in range(count)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        return results

    def works(name):
        client = in_threads(sinew.blocking.connect, 2)[0]
        # No call is answered before all have begun. They are more than the ports for waiting.
        all_begun = threading.Barrier(30, timeout=50)
        client.serve(name, lambda: all_begun.wait())
        print(name, len(set(in_threads(lambda: client.call(name, result=int, timeout=50), 30))), flush=True)
        return client

    client = works("parent")
    if os.fork() == 0:
        # As gunicorn does, because eventlet's child would share the parent's epoll.
        if "eventlet" in sys.modules:
            eventlet.hubs.use_hub()
        try:
            client.publish("a")
        except sinew.Forked:
            print("refused")
        works("child")
        sys.exit()

    assert os.wait()[1] == 0
    print(client.call("echo", "alive", result=str))
"""


@pytest.mark.parametrize("threads", [[], ["--threads", "2"]], ids=["processes", "threads"])
def test_a_worker_of_uwsgi_is_refused_the_inherited_client_and_connects_by_itself(
    sinew_client: sinew.blocking.Client, tmp_path: pathlib.Path, threads: list[str]
) -> None:
    sinew_client.serve("echo", lambda body: body)
    views = sinew_client.subscribe("pages.viewed")
    leaving = sinew_client.subscribe("left")
    (tmp_path / "app.py").write_text(inspect.cleandoc(APPLICATION))

    with socket.create_server(("127.0.0.1", 0)) as listener, open(tmp_path / "log", "w") as log:
        command = ["uwsgi_python3", "--master", "--processes", "2", "--die-on-term", "--need-app", *threads]
        command += ["--http-socket", f"fd://{listener.fileno()}", "--wsgi-file", str(tmp_path / "app.py")]
        command += ["--pythonpath", str(pathlib.Path(sinew.__file__).parents[1])]
        with subprocess.Popen(command, pass_fds=[listener.fileno()], stdin=subprocess.DEVNULL, stderr=log) as server:
            try:
                direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
                for number in range(6):
                    url = f"http://127.0.0.1:{listener.getsockname()[1]}/{number}"
                    with direct.open(url, timeout=PATIENCE) as response:
                        assert response.read() == b"refused"
                    assert views.next(PATIENCE).text == f"/{number}"
            finally:
                server.terminate()

    # uWSGI ends Python later than other hosts do, from a handler of the C library's `exit`.
    log_text = (tmp_path / "log").read_text()
    assert "Traceback" not in log_text and "panic" not in log_text, log_text
    assert leaving.next(PATIENCE).text == "last words"


@pytest.mark.parametrize("is_imported_first", [False, True])
@pytest.mark.parametrize("library", PATCHES)
def test_green_threads_call_and_serve_also_in_a_forked_child(
    sinew_client: sinew.blocking.Client, library: str, is_imported_first: bool
) -> None:
    sinew_client.serve("echo", lambda body: body)
    lines = ["import sinew.blocking" if is_imported_first else "", PATCHES[library], "import sinew"]
    script = "\n".join([*lines, inspect.cleandoc(GREEN_WORKER)])

    env = os.environ | {"PYTHONWARNINGS": "ignore"}
    done = subprocess.run([sys.executable, "-c", script], env=env, capture_output=True, text=True, timeout=PATIENCE)
    assert (done.returncode, done.stdout, done.stderr) == (0, "parent 30\nrefused\nchild 30\nalive\n", "")
