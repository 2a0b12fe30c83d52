"""The command meets what people type, and its advice works."""

import json
import os
import pty
import subprocess

import pytest

from nats_support import curl
from nodes import SINEW, environment, sinew, wait_until


@pytest.mark.parametrize(
    ("typed", "advice"),
    [("start", "sinew up"), ("--json down", "sinew drain"), ("stream add x", "sinew stream create"), ("queue pop x", "sinew queue work")],
)
def test_a_command_of_another_tool_leads_to_ours(tmp_path, typed, advice):
    result = sinew(tmp_path, *typed.split(), check=False, text=True)
    assert result.returncode == 2 and advice in result.stderr and "similar" not in result.stderr


def test_host_and_port_are_an_address(nodes):
    first = nodes.node(listen=("quic",))
    port = first.ready["mesh"][0].split("/")[4]
    nodes.node("--bootstrap", f"localhost:{port}", listen=())

    wait_until(lambda: first.metric("sinew_peers") == 1, "the nodes meet")
    sinew(nodes.home, "pub", "a", "1", "-s", f"127.0.0.1:{first.port('quic')}")


def test_mistyped_patterns_and_stream_names_get_advice(nodes):
    node = nodes.node(listen=())
    assert b"'spBv1//0.>'" in node.sinew("stream", "create", "plant", "--topics", "spBv1.0/#").stderr
    assert b"warning" not in node.sinew("stream", "set", "plant", "--topics", "spBv1//0.>").stderr

    refused = node.sinew("sub", "plant", "--from", "first", check=False)
    assert refused.returncode == 4 and b"whose topics are 'spBv1//0.>'" in refused.stderr


def test_a_mistyped_pattern_gets_advice_over_http_and_in_a_refusal(nodes):
    node = nodes.node(listen=("http",))
    created = curl(node, "/streams/hall?topics=hall/%23", "-X", "PUT")
    assert "'hall.>'" in json.loads(created.body)["warning"]

    refused = node.sinew("sub", "yard/#", "--from", "first", check=False)
    assert b"'yard.>'" in refused.stderr and b"stream create" not in refused.stderr


def test_a_listener_that_cannot_be_opened_names_the_next_step(nodes):
    port = nodes.node(listen=("quic",)).port("quic")
    up = ["up", "--data-dir", nodes.home / "second", "--admin=off", "--mesh=off", "--listen"]
    assert b"its own --listen" in sinew(nodes.home, *up, f"quic://127.0.0.1:{port}", check=False).stderr
    assert b"mqtt://" in sinew(nodes.home, *up, f"127.0.0.1:{port}", check=False).stderr


def test_doctor_tries_the_listeners_of_other_protocols(nodes):
    node = nodes.node(listen=("mqtt",))
    url = node.url("mqtt")
    admin = node.ready["admin"].removeprefix("http://")

    def detail(*flags):
        printed = sinew(nodes.home, "doctor", "--json", "--admin", admin, *flags, check=False).stdout
        return next(line["detail"] for line in map(json.loads, printed.splitlines()) if url in line["detail"])

    assert "answered" in detail()
    node.stop()
    assert "refused" in detail("--listen", url)


def test_doctor_shows_the_findings_of_check(nodes):
    node = nodes.node(listen=())
    lines = map(json.loads, node.sinew("doctor", "--json", check=False).stdout.splitlines())
    assert {"ready", "no drops"} <= {line["detail"] for line in lines if line["check"] == "health"}


def up_on_a_terminal(tmp_path, *flags):
    """What `sinew up` shows until it is ready."""
    screen, terminal = pty.openpty()
    command = [SINEW, "up", "--data-dir", tmp_path / "data", "--admin=off", "--listen=tls://127.0.0.1:0,http://127.0.0.1:0", *flags]
    with subprocess.Popen(command, env=environment(tmp_path), stdout=terminal, stderr=terminal) as node:
        os.close(terminal)
        shown = ""
        while "Ctrl-C" not in shown:
            shown += os.read(screen, 4096).decode()
        node.kill()

    os.close(screen)
    return shown


def test_a_local_mesh_starts_with_few_lines_on_a_terminal(tmp_path):
    shown = up_on_a_terminal(tmp_path, "--nodes=3", "--mesh=/ip4/127.0.0.1/tcp/0")
    assert shown.count("ready: ") == 3 and "a node is up" not in shown and "local_peer_id" not in shown, shown


def test_up_names_the_console_and_the_data_on_a_terminal(tmp_path):
    shown = up_on_a_terminal(tmp_path, "--mesh=off")
    assert "console  http://127.0.0.1:" in shown and f"data     {tmp_path / 'data'}" in shown


def test_the_examples_of_up_can_be_pasted_from_a_narrow_terminal(tmp_path):
    narrow = {**environment(tmp_path), "COLUMNS": "80"}
    shown = subprocess.run([SINEW, "up", "-h"], env=narrow, capture_output=True, text=True, check=True).stdout
    examples = shown.split("Examples:\n")[1].replace("\\\n", "").splitlines()
    assert examples and all(line.split()[0] in ("sinew", "#") for line in examples if line.strip()), shown


def test_the_nodes_of_a_local_mesh_leave_the_realm_with_their_directory(nodes):
    node = nodes.node("--nodes=2", listen=())
    node.stop()

    secrets = nodes.home / "secrets"
    sinew(nodes.home, "realm", "new", "plant", "--at", "127.0.0.1", "--dir", secrets)
    sinew(nodes.home, "realm", "join", secrets / "join", "--data-dir", node.directory)
    node.start()
    node.stop()

    sinew(nodes.home, "realm", "leave", "--yes", "--data-dir", node.directory)
    node.start()
    node.sinew("pub", "a", "b")


def test_a_script_is_told_that_its_pipe_is_not_published(nodes):
    node = nodes.node(listen=())
    refused = node.sinew("pub", "a", input=b"lost", check=False)
    assert refused.returncode == 2 and b"pass '-'" in refused.stderr
    assert not node.sinew("pub", "a", stdin=subprocess.DEVNULL).stderr


def test_a_second_node_starts_as_its_refusal_says(nodes):
    first = nodes.node(listen=())
    refused = sinew(nodes.home, "up", "--data-dir", first.directory, check=False, text=True)
    advice = refused.stderr.splitlines()[-1].split()

    with subprocess.Popen([SINEW, *advice[1:]], cwd=nodes.home, env=environment(nodes.home), stdout=subprocess.PIPE) as second:
        ready = second.stdout.readline()
        second.kill()
    assert b"http://127.0.0.1:4710" in ready
