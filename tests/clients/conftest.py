"""Fixtures for all client tests."""

import shutil
import subprocess
import uuid

import pytest

from hosts import isolate
from mqtt_client import Client
from nodes import Nodes

pytest_plugins = ["jetstream_support"]


def pytest_configure():
    with open("/proc/net/route") as routes:
        if len(routes.readlines()) > 1:
            raise pytest.UsageError("these tests need an isolated network: start them with tests/clients/run")
    # Each worker has all ports to itself, also those that a node still dials after its peer has ended.
    isolate()


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    """Three nodes with NATS, MQTT and HTTP listeners, shared by the tests of a file."""
    with Nodes(tmp_path_factory.mktemp("mesh")) as nodes:
        yield nodes.mesh(3, "--set=store.replica=on-request")  # so that two of them pass requests on to the replica


@pytest.fixture
def nodes(tmp_path_factory, request):
    """Starts nodes that belong to one test: `nodes.node(...)`, `nodes.mesh(3, ...)`."""
    failures = request.session.testsfailed
    with Nodes(tmp_path_factory.mktemp("own")) as nodes:
        yield nodes

    # Each replica allocates 72 MiB at once, and pytest would keep them all until the end of the run.
    if request.session.testsfailed == failures:
        for node in nodes.started:
            shutil.rmtree(node.directory / "store", ignore_errors=True)


@pytest.fixture
def name():
    """A topic token that no other test uses."""
    return "t" + uuid.uuid4().hex[:8]


@pytest.fixture(scope="session")
def certificate(tmp_path_factory):
    """The paths of a self-signed certificate for this host, and of its key."""
    directory = tmp_path_factory.mktemp("tls")
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=localhost -out cert.pem -keyout key.pem"
    names = "subjectAltName=DNS:localhost,IP:127.0.0.1"
    subprocess.run(["openssl", *request.split(), "-addext", names], cwd=directory, check=True, capture_output=True)
    return directory / "cert.pem", directory / "key.pem"


@pytest.fixture
def mqtt():
    """Connects a `mqtt_client.Client`, which is disconnected after the test."""
    clients = []

    def connect(*arguments, **options):
        clients.append(Client(*arguments, **options))
        return clients[-1]

    yield connect
    for client in clients:
        client.paho.disconnect()
