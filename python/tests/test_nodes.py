"""Embedded nodes, the command, and how a client finds its node."""

import contextlib
import json
import signal
import socket
import subprocess
import sys

import pytest
from conftest import command, output, pause, program, wait_until

import sinew


def test_two_processes_without_a_server_exchange_a_message_a_call_and_a_job(start, meeting_point):
    worker = f"""
        with sinew.blocking.embedded(mesh="{meeting_point}", data_dir="worker") as client:
            messages = client.subscribe("news")
            client.serve("upper", lambda text: text.upper())
            print(messages.next().text)
            with client.queue("jobs").work().next() as job:
                print(job.text)
    """
    boss = f"""
        async def main():
            async with sinew.embedded(mesh="{meeting_point}", wait_for_peers=1) as client:
                print(await client.call("upper", "call", result=str, patient=True, timeout=60))
                await client.queue("jobs").push("job")
                print((await client.publish_acked("news", "message", timeout=60)).delivered)

        asyncio.run(main())
    """
    processes = [start(*program(worker)), start(*program(boss))]
    assert [output(process) for process in processes] == ["message\njob\n", "CALL\n1\n"]


def test_a_call_to_all_reaches_more_providers_than_other_calls_choose_from(meeting_point: str) -> None:
    with contextlib.ExitStack() as stack:
        settings = {"limits": {"max_services_per_client": 70}}
        far = stack.enter_context(sinew.blocking.embedded(mesh=meeting_point, settings=settings))
        near = stack.enter_context(sinew.blocking.embedded(mesh=meeting_point, wait_for_peers=1))
        for _ in range(70):
            far.serve("echo", lambda text: text)

        near.call("echo", patient=True, timeout=60)
        wait_until(lambda: len(list(near.gather("echo", timeout=60))) == 70)


def test_a_short_script_is_heard_also_after_the_first_node_has_left(meeting_point: str) -> None:
    def publish(text: str) -> None:
        with sinew.blocking.embedded(mesh=meeting_point) as script:
            script.publish("news", text)

    first = sinew.blocking.embedded(mesh=meeting_point)
    with sinew.blocking.embedded(mesh=meeting_point) as listener:
        with first:
            messages = listener.subscribe("news")
            publish("as a guest")

        publish("with the meeting port")
        assert [messages.next(timeout=30).text for _ in range(2)] == ["as a guest", "with the meeting port"]


def test_a_long_wait_for_peers_is_logged_and_goes_on(start, meeting_point):
    lonely = f"""
        import logging, sys
        handler = logging.StreamHandler(sys.stdout)
        handler.addFilter(lambda record: "wait_for_peers" in record.getMessage())
        logging.getLogger("sinew").addHandler(handler)
        sinew._node._SILENT_SECONDS = 0.1
        with sinew.blocking.embedded(mesh="{meeting_point}", wait_for_peers=1):
            print("met")
    """
    waiting = start(*program(lonely))
    assert "0 of 1 are up" in waiting.stdout.readline()

    with sinew.blocking.embedded(mesh=meeting_point):
        assert waiting.stdout.readline() == "met\n"


def test_a_watcher_on_another_node_learns_of_a_replaced_instance(meeting_point: str) -> None:
    with contextlib.ExitStack() as stack:
        far = stack.enter_context(sinew.blocking.embedded(mesh=meeting_point))
        near = stack.enter_context(sinew.blocking.embedded(mesh=meeting_point, wait_for_peers=1))
        watch = near.watch_services("web")
        old = far.announce("web", metadata={"port": "8000"})
        watch.next(timeout=30)

        for port in map(str, range(8001, 8010)):
            new = far.announce("web", metadata={"port": port})
            old.close()
            old = new

            watch.next(timeout=30)
            while [one.metadata["port"] for one in near.lookup("web")] != [port]:
                watch.next(timeout=30)


def test_bootstrap_takes_host_and_port(meeting_point):
    with sinew.blocking.embedded(mesh=meeting_point, realm="plant", node_name="first") as first:
        seed = meeting_point.replace("127.0.0.1", "localhost")
        with sinew.blocking.embedded(mesh="127.0.0.1:0", bootstrap=seed, realm="plant", wait_for_peers=1) as second:
            assert second.node.peers == [first.node.id] and first.node.name == "first"


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"settings": {"limits": {"max_client": 5}}}, "max_clients"),
        ({"listen": "quic://0.0.0.0:0"}, "open"),
        ({"bootstrap": "quic://127.0.0.1:4400"}, "host:port"),
        ({"config": "missing.toml"}, "missing.toml"),
    ],
)
def test_wrong_settings_are_named(options, words):
    with pytest.raises(sinew.InvalidArgument, match=words):
        sinew.blocking.embedded(**options)


def test_a_missing_node_is_a_connection_error(tmp_path):
    with pytest.raises(ConnectionError, match="nothing"):
        sinew.blocking.connect(f"unix://{tmp_path}/nothing")


def test_the_log_of_the_sdk_reaches_logging(start, tmp_path):
    waits = f"""
        import logging
        logging.basicConfig(stream=sys.stdout, format="%(name)s %(levelname)s %(message)s")
        sinew.blocking.connect("unix://{tmp_path}/nothing", wait=True)
    """
    assert start(*program(waits)).stdout.readline().startswith("sinew WARNING ")


def test_the_command_talks_to_python_and_has_its_exit_codes(hub):
    hub.serve("upper", lambda text: text.upper())
    assert command("call", "upper", "hello").strip() == "HELLO"
    assert sinew.__version__ in command("version")
    assert subprocess.run([sys.executable, "-m", "sinew", "call", "nobody"], capture_output=True).returncode == 4


def test_a_host_with_a_port_is_an_address():
    with sinew.blocking.embedded(listen=["quic://127.0.0.1:0"]) as host:
        url = next(url for url in host.node.addresses if url.startswith("quic://"))
        with sinew.blocking.connect(url.removeprefix("quic://")) as client:
            assert client.connection.node == host.node.id


def test_a_host_with_a_port_is_reached_without_udp() -> None:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = f"127.0.0.1:{probe.getsockname()[1]}"
    with socket.socket(socket.AF_UNIX) as taken:
        # Another host has no local socket.
        if sys.platform == "linux":
            taken.bind(f"\0sinew-{port}")
        with sinew.blocking.embedded(listen=[f"tls://{port}"]) as host, sinew.blocking.connect(port) as client:
            assert client.connection.node == host.node.id


def test_the_saved_context_is_used(hub, monkeypatch):
    monkeypatch.delenv("SINEW_SERVER")
    command("context", "add", "hub", "--server", hub.node.addresses[0])
    command("context", "use", "hub")
    with sinew.blocking.connect() as client:
        assert client.connection.node == hub.node.id
    with pytest.raises(sinew.InvalidArgument, match="no context is named"):
        sinew.blocking.connect(context="other")


def test_a_revoked_worker_is_told_why_it_ends(start, meeting_point):
    command("realm", "new", "demo", "--at", meeting_point, "--dir", "secrets")
    command("realm", "join", "secrets/join", "--data-dir", "node")
    url = f"quic://{meeting_point}"
    node = start(
        "-m", "sinew", "up", "--json", "--data-dir", "node", "--listen", url, "--mesh", "off", "--admin", "off"
    )
    assert json.loads(node.stdout.readline())["event"] == "ready"
    command("grant", "hall", "--everything", "--yes")

    client = sinew.blocking.connect(identity="hall.id")
    client.queue("first").push("job")
    jobs = iter(client.queue("first").work())
    next(jobs).ack()
    runner = client.queue("second").runner(lambda job: None)

    command("revoke", "hall", "--yes")
    for wait in (runner.wait_closed, lambda: next(jobs)):
        with pytest.raises(sinew.Denied, match="revoked"):
            wait()

    with pytest.raises(sinew.Denied, match="revoked"):
        client.close()


def test_a_caller_gets_neither_an_exception_nor_another_logins_result(start, meeting_point, caplog):
    command("realm", "new", "demo", "--at", meeting_point, "--dir", "secrets")
    url = f"quic://{meeting_point}"
    node = start(
        "-m", "sinew", "up", "--json", "--invite", "secrets/join", "--listen", url, "--mesh", "off", "--admin", "off"
    )
    assert json.loads(node.stdout.readline())["event"] == "ready"
    for name in ("shop", "ann"):
        command("grant", name, "--everything", "--yes")

    def order(item: str):
        raise sinew.AppError(1, "sold out") if item == "hat" else OSError("password hunter2")

    def who(request: sinew.Request):
        return request.login

    with sinew.blocking.connect(identity="shop.id") as shop, sinew.blocking.connect(identity="ann.id") as ann:
        shop.serve("order", order)
        with pytest.raises(sinew.AppError, match="sold out"):
            ann.call("order", "hat")
        with pytest.raises(sinew.AppError, match="under the reference") as caught:
            ann.call("order", "shoe")
        assert "hunter2" not in str(caught.value)
        assert caught.value.body.split()[-1].decode() in caplog.text and "hunter2" in caplog.text

        shop.serve("own", who, cache=sinew.Cache(ttl=300))
        shop.serve("shared", who, cache=sinew.Cache(ttl=300, shared=True))
        assert [client.call("own", result=str) for client in (ann, shop)] == ["ann", "shop"]
        assert [client.call("shared", result=str) for client in (ann, shop)] == ["ann", "ann"]


def test_an_identity_enters_a_secured_realm_and_is_held_to_its_permissions(start, meeting_point):
    command("realm", "new", "demo", "--at", meeting_point, "--dir", "secrets")
    command("realm", "join", "secrets/join", "--data-dir", "node")
    url = f"quic://{meeting_point}"
    node = start(
        "-m", "sinew", "up", "--json", "--data-dir", "node", "--listen", url, "--mesh", "off", "--admin", "off"
    )
    assert json.loads(node.stdout.readline())["event"] == "ready"
    command("grant", "hall", "--publish", "sensors.>")

    with sinew.blocking.connect(identity="hall.id") as client:
        client.publish("sensors.hall", 1)
        client.flush()
        client.publish("doors.open")
        with pytest.raises(sinew.Denied, match="doors.open"):
            client.flush()
        with pytest.raises(PermissionError):
            client.subscribe("doors.>")
    with pytest.raises(sinew.Denied):
        sinew.blocking.connect(url, realm="demo")

    login = json.loads(command("grant", "plug", "--secret", "--publish", "a", "--subscribe", "a", "--json"))
    pin = command("realm", "pin")
    with open("token", "w") as file:
        print(login["token"], file=file)
    for secret in ({"user": "plug", "password": login["secret"]}, {"token": login["token"]}, {"token_file": "token"}):
        with sinew.blocking.connect(url, pin=pin, **secret) as client:
            messages = client.subscribe("a")
            client.publish("a")
            assert next(iter(messages)).publisher == client.id
    with pytest.raises(sinew.Denied):
        sinew.blocking.connect(url, pin=pin, user="plug", password="wrong")

    def who(request: sinew.Request) -> str:
        return str(request.login)

    command("grant", "plug", "--call", "who", "--serve", "who", "--yes")
    with sinew.blocking.connect(url, pin=pin, token=login["token"]) as client, client.serve("who", who):
        assert client.call("who", result=str) == "plug"

    node.send_signal(signal.SIGINT)
    assert node.wait() == 0


def test_a_password_without_a_pin_is_refused_with_the_way_to_log_in():
    with pytest.raises(TypeError, match="identity='NAME.id'"):
        sinew.blocking.connect(user="hall", password="secret")


def test_closing_without_a_node_fails_only_if_messages_may_be_lost(start, tmp_path, caplog):
    url = f"unix://{tmp_path}/s"
    node = start(*program(f"sinew.blocking.embedded(listen='{url}').wait_closed()"))
    idle, busy = (sinew.blocking.connect(url, wait=True, close_timeout=0.1) for _ in range(2))
    pause(node)
    busy.publish("a")
    node.kill()
    wait_until(lambda: idle.connection is busy.connection is None)
    wait_until(lambda: "may be lost: 1" in caplog.text)
    idle.close()
    with pytest.raises(sinew.Error) as raised:
        busy.close()
    assert raised.value.executed == "maybe"


def test_the_fixture_joins_no_mesh(sinew_node: sinew.Node) -> None:
    assert sinew_node.mesh_addresses == []
