"""TLS, logins and permissions of NATS and HTTP clients."""

import asyncio
import json
import os
import shutil
import signal
import ssl
import subprocess

import nats
import nkeys
import pytest

from nats_support import connect, curl, curl_subscribe, eventually, json_lines, serve, upper
from nodes import PATIENCE, Nodes, sinew, wait_until


@pytest.fixture(scope="module")
def node(tmp_path_factory, certificate):
    """A node that enforces an access list. The realm's key names its address, so its port is fixed."""
    with Nodes(tmp_path_factory.mktemp("realm")) as nodes:
        sinew(nodes.home, "realm", "new", "plant", "--at", "127.0.0.1:4471", "--dir", nodes.home / "realm")
        settings = [f"join_file={nodes.home}/realm/join", "tls.certificate=%s" % certificate[0], "tls.key=%s" % certificate[1]]
        yield nodes.node(*(f"--set={setting}" for setting in settings), listen=("quic://127.0.0.1:4471", "nats", "nats+tls", "http", "https"))


def grant(node, name, *arguments):
    return json.loads(sinew(node.home, "grant", name, *arguments, "--json", "--yes").stdout)


async def test_nats_logs_in_with_a_password_a_token_or_an_nkey_over_tls(node, connect, certificate, name):
    login, seed = grant(node, name, "--secret", "--everything"), nkeys.encode_seed(os.urandom(32), nkeys.PREFIX_BYTE_USER)
    grant(node, f"{name}-key", "--nkey", nkeys.from_seed(seed).public_key.decode(), "--everything")
    tls = ssl.create_default_context(cafile=certificate[0])
    for url in (f"tls://127.0.0.1:{node.port('nats+tls')}", f"wss://127.0.0.1:{node.port('https')}"):
        for options in ({"user": name, "password": login["secret"]}, {"token": login["token"]}, {"nkeys_seed_str": seed.decode()}):
            client = await connect(url, tls=tls, **options)
            await client.subscribe(name, cb=upper)
            assert (await client.request(name, b"a", PATIENCE)).data == b"A"
    for options in ({}, {"user": name, "password": "wrong"}):
        with pytest.raises(nats.errors.Error, match="Authorization Violation"):
            await connect(node, **options)


async def test_an_imported_token_stays_valid(node, connect):
    subprocess.run(["mosquitto_passwd", "-c", "-b", node.home / "passwd", "token", "as-before"], check=True)
    sinew(node.home, "grant", "--import", node.home / "passwd", "--everything", "--yes")
    assert (await connect(node, token="as-before")).is_connected
    with pytest.raises(nats.errors.Error, match="Authorization Violation"):
        await connect(node, token="another")


async def test_permissions_apply_to_open_nats_connections(node, connect, name):
    client = await connect(node, token=grant(node, name, "--secret", "--publish", "a", "--subscribe", "a")["token"])
    allowed = await client.subscribe("a")
    await client.subscribe("b")
    assert 'subscription to "b"' in str(await client.errors.get())
    await client.publish("b")
    assert 'publish to "b"' in str(await client.errors.get())
    await client.publish("a", b"allowed")
    assert (await allowed.next_msg(PATIENCE)).data == b"allowed"
    grant(node, name, "--publish", "a")
    assert 'subscription to "a"' in str(await client.errors.get())
    sinew(node.home, "revoke", name, "--yes")
    await eventually(lambda: client.is_closed, "the revoked client is disconnected")


async def test_a_service_needs_the_permission_to_call_and_a_reply_needs_none(node, connect, serve, name):
    identity = node.home / f"{name}.id"
    grant(node, name, "--serve", name, "--publish", "question", "--out", identity)
    serve(node, name, "tr a-z A-Z", node, "--identity", identity)
    caller = await connect(node, token=grant(node, f"{name}-a", "--secret", "--call", name)["token"])
    assert (await caller.request(name, b"a", PATIENCE)).data == b"A"
    token = grant(node, f"{name}-b", "--secret", "--publish", name, "--subscribe", "question")["token"]
    assert curl(node, f"/req/{name}", "-d", "a", "--oauth2-bearer", token).status == 403
    neither = curl(node, f"/req/{name}.other", "-d", "a", "--oauth2-bearer", token)
    assert neither.status == 403 and b"may not call" in neither.body
    other = await connect(node, token=token)
    await other.subscribe("question", cb=upper)
    assert (await other.request(name, b"a", PATIENCE)).headers["Nats-Service-Error-Code"] == "403"
    assert (await asyncio.to_thread(node.sinew, "req", "question", "a", "--identity", identity)).stdout == b"A\n"


def test_a_renewed_certificate_is_used_without_a_restart(nodes, certificate):
    served, key = (shutil.copy(path, nodes.home) for path in certificate)
    assert sinew(nodes.home, "config", "check", f"--set=tls.certificate={served}", f"--set=tls.key={served}", check=False).returncode == 2
    node = nodes.node(f"--set=tls.certificate={served}", f"--set=tls.key={key}", listen=("https",))
    subprocess.run(["openssl", "req", "-x509", "-key", key, "-subj", "/CN=renewed", "-addext", "subjectAltName=DNS:renewed", "-out", served], check=True)
    node.process.send_signal(signal.SIGHUP)
    renewed = (nodes.home / certificate[0].name).read_text()
    wait_until(lambda: ssl.get_server_certificate(("127.0.0.1", node.port("https"))) == renewed, "the new certificate is in use")


def test_the_check_reports_an_expired_certificate_until_it_is_renewed(nodes, certificate):
    served = nodes.home / "served.pem"
    subprocess.run(["openssl", "x509", "-in", certificate[0], "-signkey", certificate[1], "-days", "0", "-out", served], check=True)
    node = nodes.node(f"--set=tls.certificate={served}", f"--set=tls.key={certificate[1]}", listen=("https",))

    def is_reported():
        checked = node.sinew("check", "--admin", node.ready["admin"], "--window=10ms", check=False)
        return checked.returncode == 2 and b"tls.certificate has expired" in checked.stdout

    wait_until(is_reported, "the check reports the certificate")
    shutil.copy(certificate[0], served)
    wait_until(lambda: not is_reported(), "the renewal is seen without a client")


def test_http_logs_in_with_basic_or_bearer(node, certificate, name):
    login = grant(node, name, "--secret", "--publish", name, "--subscribe", name)
    basic = ("-u", f"{name}:{login['secret']}")
    subscriber = curl_subscribe(node, f"/sub/{name}", "--oauth2-bearer", login["token"])
    assert curl(node, f"/pub/{name}", "-d", "anonymous").status == 401
    for path in ("/whoami", "/streams"):
        assert "sinew grant NAME --secret" in curl(node, path).json()["error"]
    assert curl(node, "/pub/other", "-d", "denied", *basic).status == 403
    assert curl(node, f"/pub/{name}", "-d", "allowed", *basic, "--cacert", certificate[0], scheme="https").status == 200
    message = json.loads(subscriber.stdout.readline())
    sinew(node.home, "revoke", name, "--yes")
    [end] = json_lines(subscriber)
    assert message["payload"] == "allowed" and "revoked" in end["reason"]
    assert curl(node, f"/pub/{name}", "-d", "revoked", *basic).status == 401
