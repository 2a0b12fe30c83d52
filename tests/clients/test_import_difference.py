"""`sinew import` allows nothing that the real server refuses, and names all that it no longer allows.

`IMPORT_SEEDS=200 tests/clients/run SINEW test_import_difference.py` searches wider.
"""

import json
import os
import ssl
import subprocess
from pathlib import Path

import pytest

from difference import mosquitto, nats_server
from difference.common import PASSWORD, Connection
from mqtt_client import Client
from nodes import SINEW, Nodes, environment, sinew, wait_until
from test_import import MOSQUITTO, NATS_SERVER, at, is_listening, run_import, running


def switch(nodes: Nodes, config: Path) -> list:
    """Imports a configuration and starts its node. Returns the remarks."""
    result = json.loads(run_import(nodes, config, "--no-retained", "--at", "127.0.0.1:4535").stdout)
    nodes.node("--config", nodes.home / "new/sinew.toml", listen=("quic://127.0.0.1:4535",))
    return [remark for remark in result["remarks"] if remark["differs"]]


@pytest.mark.parametrize("seed", range(int(os.environ.get("IMPORT_SEEDS", "4"))))
@pytest.mark.parametrize("kind", ["nats", "mosquitto"])
def test_a_seeded_configuration(nodes: Nodes, tmp_path: Path, kind: str, seed: int) -> None:
    module = nats_server if kind == "nats" else mosquitto
    scenario = module.Scenario(seed, tmp_path)
    with running(NATS_SERVER if kind == "nats" else MOSQUITTO, scenario.original, scenario.port):
        wait_until(lambda: is_listening(module.PORT), "the server listens")
        before = set(scenario.observe())

    remarks = switch(nodes, scenario.imported)
    after = set(scenario.observe())
    print(f"{len(before)} allowed, {len(before - after)} of them lost")

    widened = sorted(after - before)
    unnamed = sorted(lost for lost in before - after if not scenario.is_named(lost, remarks))
    assert not widened and not unnamed, f"widened: {widened}\nnarrowed without a remark: {unnamed}"


def test_a_will_outside_the_acl_is_dropped(nodes: Nodes, tmp_path: Path, mqtt: type[Client]) -> None:
    (tmp_path / "acl").write_text("topic read #\ntopic write power\n")
    (tmp_path / "mosquitto.conf").write_text("listener 4590\nallow_anonymous true\nacl_file acl\n")
    switch(nodes, tmp_path / "mosquitto.conf")
    hub = mqtt(at(4590))
    hub.subscribe("#")

    assert mqtt(at(4590), id="plug", will={"topic": "presence"}).reason == 0
    # A will goes out before the client's next connection is accepted.
    mqtt(at(4590), id="plug").publish("power")
    assert hub.next().topic == "power"


def certified(stem: Path, authority: tuple[Path, Path], subject: str, *flags: str) -> ssl.SSLContext:
    request = "req -x509 -utf8 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -addext basicConstraints=CA:FALSE".split()
    files = ["-CA", str(authority[0]), "-CAkey", str(authority[1]), "-out", f"{stem}.pem", "-keyout", f"{stem}.key"]
    subprocess.run(["openssl", *request, *files, "-subj", subject, *flags], check=True, capture_output=True)

    context = ssl.create_default_context(cafile=authority[0])
    context.load_cert_chain(f"{stem}.pem", f"{stem}.key")
    return context


def certificate_listener(certificate: tuple[Path, Path]) -> str:
    return f"listener 4591\ncertfile {certificate[0]}\nkeyfile {certificate[1]}\ncafile {certificate[0]}\nrequire_certificate true\n"


@pytest.fixture
def holders(tmp_path: Path, certificate: tuple[Path, Path]) -> dict[str, ssl.SSLContext]:
    """Two clients with certificates, which the server's has signed."""
    return {
        name: certified(tmp_path / name, certificate, f"/CN={name}", "-addext", f"subjectAltName=email:{name}@example.com")
        for name in ("hall", "cellar")
    }


def test_mosquitto_certificates_stay_logins(
    nodes: Nodes, tmp_path: Path, certificate: tuple[Path, Path], holders: dict[str, ssl.SSLContext]
) -> None:
    def observe() -> dict[str, set[str]]:
        published = {}
        for name, tls in holders.items():
            with mosquitto.Client(4590, "", "watcher") as watcher, mosquitto.Client(4591, "hall", "plug", tls) as client:
                watcher.subscribe()
                client.publish_all()
                published[name] = set(watcher.flush())
        return published

    (tmp_path / "acl").write_text("topic read #\npattern write c/%c\nuser hall\ntopic write a/x\n")
    lines = ["user root", "allow_anonymous true", f"acl_file {tmp_path}/acl", "listener 4590", "listener 4591"]
    lines += [f"certfile {certificate[0]}", f"keyfile {certificate[1]}", f"cafile {certificate[0]}"]
    config = tmp_path / "mosquitto.conf"
    config.write_text("\n".join([*lines, "require_certificate true", "use_identity_as_username true", ""]))
    with running(MOSQUITTO, config, 4591):
        before = observe()

    switch(nodes, config)
    assert observe() == before == {"hall": {"a/x", "c/plug"}, "cellar": {"c/plug"}}


def test_a_subject_finds_its_user_as_in_mosquitto(nodes: Nodes, tmp_path: Path, certificate: tuple[Path, Path]) -> None:
    users = {
        "/O=Müller, Inc./CN=My Door": r"CN=My Door,O=M\C3\BCller\, Inc.",
        "/organizationIdentifier=7/dnQualifier=q/CN=a": "CN=a,dnQualifier=q,organizationIdentifier=7",
        "/CN=a+OU=b": "OU=b+CN=a",
    }
    subjects = [*users, "/CN=other", "/CN=a#b", r"/CN=a\+b"]
    contexts = [certified(tmp_path / "holder", certificate, subject) for subject in subjects]

    def published(tls: ssl.SSLContext) -> set[str]:
        with mosquitto.Client(4590, "", "watcher") as watcher, mosquitto.Client(4591, "", "plug", tls) as client:
            watcher.subscribe()
            if client.is_admitted:
                client.publish_all()
            return set(watcher.flush())

    own = "".join(f"user {user}\ntopic write a/x\ntopic deny c/plug\n" for user in users.values())
    (tmp_path / "acl").write_text(f"topic read #\npattern write c/plug\n{own}")
    config = tmp_path / "mosquitto.conf"
    listeners = f"listener 4590\n{certificate_listener(certificate)}use_subject_as_username true\n"
    config.write_text(f"user root\nallow_anonymous true\nacl_file {tmp_path}/acl\n{listeners}")
    with running(MOSQUITTO, config, 4591):
        before = [published(tls) for tls in contexts]

    switch(nodes, config)
    assert [published(tls) for tls in contexts] == before == [{"a/x"}, {"a/x"}, {"a/x"}, {"c/plug"}, set(), set()]


def test_no_port_admits_without_the_required_certificate(
    nodes: Nodes, tmp_path: Path, certificate: tuple[Path, Path], holders: dict[str, ssl.SSLContext]
) -> None:
    config = tmp_path / "mosquitto.conf"
    config.write_text(f"allow_anonymous true\n{certificate_listener(certificate)}")
    run_import(nodes, config, "--no-retained")

    # The harness would add listeners of its own.
    command = [SINEW, "up", "--json", "--admin=off", f"--config={nodes.home}/new/sinew.toml"]
    with subprocess.Popen(command, env=environment(nodes.home), stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout
            ready = json.loads(process.stdout.readline())
            addresses = sorted(address for value in ready.values() if isinstance(value, list) for address in value)
            assert [address.split(":")[0] for address in addresses] == ["mqtts", "unix"]

            sinew(nodes.home, "kv", "put", "config/a", "1", "--server", addresses[1], "--timeout=25s")
            with mosquitto.Client(4591, "anybody", "plug", holders["hall"]) as client:
                assert client.is_admitted
        finally:
            process.kill()

    # With a list, the role `anonymous` would apply on the HTTP port.
    (tmp_path / "acl").write_text("topic a\n")
    config.write_text(f"acl_file acl\n{config.read_text()}")
    assert 'http.local_port = "off"' in json.loads(run_import(nodes, config, "--dry-run").stdout)["settings"]


def test_a_responder_with_too_many_open_requests_loses_the_oldest(nodes: Nodes, tmp_path: Path) -> None:
    permissions = {"publish": "ask", "allow_responses": {"max": 1, "expires": "1h"}}
    user = {"user": "echo", "password": PASSWORD, "permissions": permissions}
    config = tmp_path / "nats.conf"
    config.write_text(json.dumps({"port": 4530, "authorization": {"users": [user]}}))
    switch(nodes, config)

    with Connection(4530) as connection:
        requests = "".join(f"PUB ask reply.{number} 0\r\n\r\n" for number in range(16_385))
        connection.socket.sendall(f"{nats_server.login('echo')}\r\nSUB ask 1\r\n{requests}".encode())
        assert any(b"reply.16384" in line for line in connection.input)
        assert nodes.started[0].metric("sinew_replies_evicted_total") == 1

        connection.socket.sendall(b"PUB reply.1 0\r\n\r\nPUB reply.0 0\r\n\r\n")
        assert b"reply.0" in next(line for line in connection.input if line.startswith(b"-ERR"))


def test_nats_certificates_stay_logins(
    nodes: Nodes, tmp_path: Path, certificate: tuple[Path, Path], holders: dict[str, ssl.SSLContext]
) -> None:
    def publishes(name: str, subject: str) -> bool:
        with Connection(4530) as connection:
            connection.input.readline()
            connection.encrypt(holders[name])
            connection.socket.sendall(f"{nats_server.login('hall@example.com')}\r\nPUB {subject} 0\r\n\r\nPING\r\n".encode())
            return connection.input.readline() == b"PONG\r\n"

    def observe() -> list[bool]:
        return [publishes("hall", "a"), publishes("hall", "b"), publishes("cellar", "a")]

    tls = {"cert_file": certificate[0], "key_file": certificate[1], "ca_file": certificate[0], "verify_and_map": True}
    user = {"user": "hall@example.com", "password": PASSWORD, "permissions": {"publish": "a"}}
    config = tmp_path / "nats.conf"
    config.write_text(json.dumps({"port": 4530, "tls": tls, "authorization": {"users": [user]}}, default=str))
    with running(NATS_SERVER, config, 4530):
        before = observe()

    switch(nodes, config)
    assert observe() == before == [True, False, False]
