"""The test suites of gmqtt and aiomqtt, from their source packages."""

import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

from nodes import HERE, environment

LEFT_OUT = {
    # gmqtt
    "test_basic_ssl": "needs a public broker",
    "test_assigned_clientid": "gmqtt replaces the empty identifier before it connects",
    # aiomqtt
    "test_aenter_state_reset_connect_failure": "connects to another host",
    "test_aenter_state_reset_connack_negative": "needs a broker with logins",
    "test_aenter_state_reset_connack_timeout": "expects a timeout of 0 to beat the CONNACK, which a local node can win",
    "test_client_reusable_message": "expects the exceptions of anyio 3",
    "test_messages_view_len": "expects a QoS 2 message to be delivered after its PUBCOMP; Sinew delivers it earlier",
}


def unpack(package, directory):
    [archive] = (HERE / ".venv/suites").glob(f"{package}-*.tar.gz")
    shutil.unpack_archive(archive, directory)
    return directory / archive.name.removesuffix(".tar.gz")


def run_suite(source, *arguments, **variables):
    """Returns the number of passed tests. The environment has no TOKEN, which would send gmqtt to a public broker."""
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "--timeout=60", "-p", "no:cacheprovider", *arguments]
    done = subprocess.run(command, cwd=source, env=environment(source) | variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return int(re.search(r"(\d+) passed", done.stdout)[1])


def test_gmqtt(nodes, tmp_path):
    source, port = unpack("gmqtt", tmp_path), str(nodes.node().port("mqtt"))
    names = re.findall(r"^async def (test_\w+)", (source / "tests/test_mqtt5.py").read_text(), re.MULTILINE)
    tests = [f"tests/test_mqtt5.py::{name}" for name in names if name not in LEFT_OUT]
    # The tests mostly sleep, and each process uses its own topics and client identifiers.
    with ThreadPoolExecutor(5) as pool:
        assert sum(pool.map(lambda part: run_suite(source, *tests[part::5], HOST="127.0.0.1", PORT=port), range(5))) == 14


def test_aiomqtt(nodes, tmp_path, certificate):
    source = unpack("aiomqtt", tmp_path)
    tests = source / "tests/test_client.py"
    tests.write_text(tests.read_text().replace("test.mosquitto.org", "127.0.0.1"))
    shutil.copy(certificate[0], source / "tests/mosquitto.org.crt")
    listeners = ("mqtt://127.0.0.1:1883", "mqtts://127.0.0.1:8883", "http://127.0.0.1:8080")
    nodes.node("--set", f"tls.certificate={certificate[0]}", "--set", f"tls.key={certificate[1]}", listen=listeners)
    assert run_suite(source, tests, "-p", "no:asyncio", "-k", " and ".join(f"not {name}" for name in LEFT_OUT)) == 22
