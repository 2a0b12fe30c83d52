"""Programs on real hosts: as services, under cron, with default signals, and over a long time."""

import os
import pathlib
import shutil
import socket
import struct
import subprocess
import sys
import tempfile

import pytest
from conftest import PATIENCE, command, program, wait_until

import sinew

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


def run(text, *before, **variables):
    env = {name: value for name, value in (os.environ | variables).items() if value is not None}
    line = [*before, sys.executable, *program(text)]
    done = subprocess.run(line, env=env, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 0, done.stderr
    return done


@pytest.fixture
def join_file(meeting_point):
    command("realm", "new", "house", "--dir", "secrets", "--at", meeting_point)
    return "secrets/join"


@needs_root
@pytest.mark.parametrize("switch", ["os.setuid(65534)", "os.seteuid(65534)", "import posix; posix.setuid(65534)"])
def test_a_service_can_drop_root(tmp_path, switch):
    shutil.copytree(pathlib.Path(sinew.__file__).parent, "private/sinew", ignore=shutil.ignore_patterns("__pycache__"))
    os.chmod("private", 0o700)
    # Only the functions of `os` let the package import the standard library in time, which may be private too.
    standard = "asyncio, base64, dataclasses, datetime, decimal, inspect, json, pathlib, secrets, uuid"
    script = f"""
        import os, sinew{f", {standard}" if "posix" in switch else ""}
        with sinew.blocking.embedded() as client:
            {switch}
            client.publish_reported("door.state", {{"open": True}})
            client.serve("door.open", lambda: "done")
            print(client.call("door.open", result=str), sinew.Cache(5).ttl)
    """
    line = [sys.executable, "-Bc", "if 1:" + script]
    env = os.environ | {"PYTHONPATH": str(tmp_path / "private")}
    done = subprocess.run(line, env=env, capture_output=True, text=True, timeout=PATIENCE)
    assert done.stdout == "done 5\n", done.stderr


@pytest.mark.parametrize("scheme", ["unix", "tls", "nats"])
def test_a_client_that_crashes_raises_no_sigpipe(start, scheme):
    with tempfile.TemporaryDirectory() as short:
        address = f"unix://{short}/node" if scheme == "unix" else f"{scheme}://127.0.0.1:0"
        script = f"""
            import signal
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
            with sinew.blocking.embedded(listen="{address}") as client:
                print(*[url for url in client.node.addresses if url.startswith("{scheme}")])
                while True:
                    client.publish("readings", "x" * 10_000)
        """
        publisher = start(*program(script))
        url = publisher.stdout.readline().strip()

        for _ in range(5):
            if scheme == "nats":
                with socket.create_connection(("127.0.0.1", int(url.rpartition(":")[2])), PATIENCE) as reader:
                    reader.sendall(b"CONNECT {}\r\nSUB readings 1\r\n")
                    while b"xxx" not in reader.recv(1 << 16):
                        pass
                    reader.shutdown(socket.SHUT_WR)
                    reader.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            else:
                crash = f"next(iter(sinew.blocking.connect('{url}').subscribe('readings'))); os._exit(0)"
                assert start(*program(crash)).wait(PATIENCE) == 0
        assert publisher.poll() is None


@pytest.mark.skipif(not shutil.which("faketime"), reason="needs faketime")
def test_a_time_to_live_of_a_year_holds_on_day_364_and_has_ended_on_day_366():
    run("""
        with sinew.blocking.embedded(data_dir="data") as client:
            client.publish_reported("licence.year", "x", retain=True, ttl=365 * 86_400)
    """)
    count = """
        with sinew.blocking.embedded(data_dir="data") as client:
            print(len(client.retained("licence.>")))
    """
    days = [run(count, "faketime", "-f", f"+{day}d", DONT_FAKE_MONOTONIC="1").stdout for day in (364, 366)]
    assert days == ["1\n", "0\n"]


def test_a_node_that_cannot_save_its_list_warns(join_file, meeting_point):
    script = f"""
        with sinew.blocking.embedded(mesh="{meeting_point}", invite="{join_file}"):
            sys.stdin.read()
    """
    env = os.environ | {"XDG_STATE_HOME": "/dev/null"}
    pipes = dict.fromkeys(["stdin", "stderr"], subprocess.PIPE)
    with subprocess.Popen([sys.executable, *program(script)], env=env, text=True, **pipes) as process:
        assert any("cannot save its access list" in line for line in process.stderr)

        # A node that is alone may fail other checks of the command.
        doctor = [sys.executable, "-m", "sinew", "doctor", "--realm=house"]
        wait_until(lambda: "cannot save its" in subprocess.run(doctor, capture_output=True, text=True).stdout)


def test_an_invite_may_be_utf16(join_file, meeting_point):
    invite = pathlib.Path(join_file).read_text().encode("utf-16")
    with sinew.blocking.embedded(mesh=meeting_point, invite=invite) as client:
        assert client.node.realm == "house"


def test_the_default_listeners_follow_the_merged_settings(join_file, caplog):
    def is_public(**options):
        *_, (_, settings) = sinew._node._mesh_attempts(options)
        return any("/0.0.0.0/" in value for key, _, values in settings if key == "mesh.listen" for value in values)

    pathlib.Path("invited.toml").write_text(f"invite = '{join_file}'")
    pathlib.Path("open.toml").write_text("open = true")
    command("realm", "join", join_file, "--data-dir", "joined")

    assert is_public(mesh=True, config="invited.toml")
    assert is_public(mesh=True, settings={"data_dir": "joined"})
    assert is_public(invite=join_file, settings={"mesh.bootstrap": "/ip4/192.0.2.1/tcp/4500"})
    assert not is_public(mesh=True) and not caplog.records

    # These nodes have no access list, and have stayed on loopback in earlier releases.
    for options in {"config": "open.toml"}, {"settings": {"open": True}}:
        with pytest.raises(sinew.InvalidArgument, match="pass open=True"):
            is_public(mesh=True, **options)
        assert is_public(mesh=True, open=True, **options)
    assert not is_public(mesh=True, config="open.toml", open=False)


def test_check_finds_a_node_under_cron_and_after_a_logout(start, meeting_point, monkeypatch):
    with tempfile.TemporaryDirectory() as short:
        login, temporary = pathlib.Path(short, "login"), pathlib.Path(short, "tmp")
        for directory, name in ((login, "XDG_RUNTIME_DIR"), (temporary, "TMPDIR")):
            directory.mkdir()
            monkeypatch.setenv(name, str(directory))
        monkeypatch.setenv("HOME", short)

        script = f"""
            with sinew.blocking.embedded(mesh="{meeting_point}", realm="cron") as client:
                print(client.node.id)
                sys.stdin.read()
        """
        assert start(*program(script)).stdout.readline()
        monkeypatch.delenv("XDG_RUNTIME_DIR")
        check = ("check", "--realm=cron", "--window=10ms", "--cpu-wait-warning=1000")
        assert str(login) in command(*check)

        shutil.rmtree(login)
        wait_until(lambda: list(temporary.glob("*/*.admin")))
        assert str(temporary) in command(*check)


def test_a_program_whose_device_is_revoked_gets_denied(meeting_point, join_file):
    quiet = {"mesh": meeting_point, "settings": {"mesh.mdns": False}}
    with sinew.blocking.embedded(invite=join_file, data_dir="member", **quiet) as member:
        server = f"--server={member.node.addresses[0]}"
        command("invite", "laptop", "--device", server)

        laptop = sinew.blocking.embedded(invite="laptop.join", data_dir="laptop", wait_for_peers=1, **quiet)
        messages = iter(laptop.subscribe("a"))
        command("revoke", "laptop", "--yes", server)
        with pytest.raises(sinew.Denied, match="expelled"):
            next(messages)

        for operation in (laptop.retained, laptop.call, laptop.publish, laptop.publish_acked, laptop.publish_durable):
            with pytest.raises(sinew.Denied, match="expelled") as raised:
                operation("a")
            assert type(raised.value) is sinew.Denied

        with pytest.raises(sinew.Denied, match="expelled"):
            laptop.close()
