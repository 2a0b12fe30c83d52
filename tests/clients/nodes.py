"""Starts nodes and runs the `sinew` command."""

import contextlib
import json
import os
import signal
import subprocess
import time
import urllib.parse
import urllib.request
from pathlib import Path

HERE = Path(__file__).parent
SINEW = os.environ["SINEW_BINARY"]
# Seconds to wait for something that must happen.
PATIENCE = 30


def wait_until(condition, what):
    """Polls until `condition()` is true, and returns its value."""
    deadline = time.monotonic() + PATIENCE
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.02)
    return value


def pause(process):
    """Returns when all threads have stopped. They run on until one of them has been scheduled to take the signal."""
    process.send_signal(signal.SIGSTOP)
    assert os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT).si_code == os.CLD_STOPPED


def environment(home):
    """An environment without the user's own settings and proxies."""
    return {"PATH": os.environ["PATH"], "HOME": str(home)}


def sinew(home, *arguments, check=True, **options):
    """Runs the command to its end. The output is in bytes."""
    # On a busy machine, one that must succeed may need more than its default of 5 s.
    variables = environment(home) | ({"SINEW_TIMEOUT": f"{PATIENCE - 5}s"} if check else {})
    done = subprocess.run([SINEW, *map(str, arguments)], env=variables, capture_output=True, timeout=PATIENCE, **options)
    assert not check or done.returncode == 0, done.stderr.decode()
    return done


class Node:
    """A `sinew up` process. `listen` holds URLs, or bare schemes for a port that the system chooses."""

    def __init__(self, directory, listen, arguments):
        self.directory = directory
        self.home = directory.parent
        self.log = directory.with_suffix(".log")
        self.command = [SINEW, "up", "--json", "--data-dir", directory, "--admin", "127.0.0.1:0", "--mesh", "/ip4/127.0.0.1/tcp/0"]
        for url in ("tls", *listen):
            self.command += ["--listen", url if "://" in url else f"{url}://127.0.0.1:0"]
        self.command += arguments
        self.start()

    def start(self, *arguments):
        """Starts the node. After `stop` it has the same data directory and new ports."""
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([*self.command, *arguments], env=environment(self.home), stdout=subprocess.PIPE, stderr=log)
        line = self.process.stdout.readline()
        assert line, self.log.read_text()
        self.ready = json.loads(line)

    def stop(self):
        """Drains the node and waits for it to exit."""
        self.process.terminate()
        self.process.communicate(timeout=PATIENCE)
        assert self.process.returncode == 0, self.log.read_text()

    def kill(self):
        self.process.kill()
        self.process.wait()
        self.process.stdout.close()

    def pause(self):
        pause(self.process)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def url(self, scheme):
        """The URL of the first listener with this scheme."""
        lists = (value for value in self.ready.values() if isinstance(value, list))
        return next(url for urls in lists for url in urls if url.startswith(f"{scheme}://"))

    def port(self, scheme):
        return urllib.parse.urlsplit(self.url(scheme)).port

    def admin(self, path):
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        if (token := self.directory / "admin-token").exists():
            direct.addheaders.append(("Authorization", f"Bearer {token.read_text().strip()}"))
        with direct.open(self.ready["admin"] + path, timeout=PATIENCE) as response:
            return response.read().decode()

    def api(self, name):
        return json.loads(self.admin(f"/api/v1/{name}"))

    def metric(self, name):
        """The sum of all series of a metric, or one series if `name` has labels."""
        lines = self.admin("/metrics").splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith((f"{name} ", f"{name}{{")))

    def sinew(self, *arguments, **options):
        """Runs a client command against this node."""
        return sinew(self.home, *arguments, "--server", self.url("tls"), **options)

    def spawn(self, *arguments):
        """Starts a client command against this node. The caller must end it."""
        command = [SINEW, *map(str, arguments), "--server", self.url("tls")]
        return subprocess.Popen(command, env=environment(self.home), stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    @contextlib.contextmanager
    def running(self, *arguments):
        """Runs a client command for the duration of a `with` block."""
        with self.spawn(*arguments) as process:
            try:
                yield process
            finally:
                process.kill()

    def settle(self, *arguments):
        """Waits until all nodes know the current subscriptions of this one."""
        self.sinew("sub", "settle", "--settle", "--for", "1ms", *arguments)


class Nodes:
    """Starts nodes in one directory, and kills them when the `with` block ends."""

    def __init__(self, home):
        self.home = home
        self.started = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for node in self.started:
            node.kill()
            # pytest shows this if the test has failed. Its later runs delete the files.
            print(f"--- {node.log}", *node.log.read_text().splitlines()[-30:], sep="\n")
        for node in self.started:
            assert "panicked" not in node.log.read_text(), node.log.read_text()

    def node(self, *arguments, listen=("nats", "mqtt", "http")):
        self.started.append(Node(self.home / f"node{len(self.started)}", listen, arguments))
        return self.started[-1]

    def mesh(self, size, *arguments, **options):
        """Starts `size` nodes and waits until each knows the others and their internal subscriptions."""
        first = self.node(*arguments, **options)
        mesh = [first] + [self.node(*arguments, "--bootstrap", first.ready["mesh"][0], **options) for _ in range(size - 1)]
        try:
            wait_until(lambda: all(node.metric("sinew_peers") == size - 1 for node in mesh), "the mesh is complete")
        except AssertionError:
            for node in mesh:
                print(node.api("node"), node.api("peers"), sep="\n")
            raise
        for node in mesh:
            node.settle()
        return mesh
