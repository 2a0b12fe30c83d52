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
from nodes import Nodes, wait_until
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


@pytest.fixture
def holders(tmp_path: Path, certificate: tuple[Path, Path]) -> dict[str, ssl.SSLContext]:
    """Two clients with certificates, which the server's has signed."""
    contexts = {}
    for name in ("hall", "cellar"):
        request = f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -out {name}.pem -keyout {name}.key"
        request += f" -addext basicConstraints=CA:FALSE -addext subjectAltName=email:{name}@example.com"
        signer = ["-CA", str(certificate[0]), "-CAkey", str(certificate[1])]
        subprocess.run(["openssl", *request.split(), *signer], cwd=tmp_path, check=True, capture_output=True)

        contexts[name] = ssl.create_default_context(cafile=certificate[0])
        contexts[name].load_cert_chain(tmp_path / f"{name}.pem", tmp_path / f"{name}.key")
    return contexts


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
