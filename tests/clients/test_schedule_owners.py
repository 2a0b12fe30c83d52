"""A schedule belongs to the login that has set it: a revocation pauses it, and its ticks count against that login's quota."""

import json
import re
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from typing import Any

import pytest

import realm_support
from difference.jetstream_client import Client
from issuer_support import Pair, Provider, add_lines, openssl, pin
from nodes import PATIENCE, Node, Nodes, sinew, wait_until
from store_support import wait_for_finding

PORT = 4588
RIGHTS = ("--manage=q", "--publish=$queue.q.>", "--publish=s.>")


@pytest.fixture
def provider(certificate: Pair) -> Iterator[Provider]:
    with Provider(certificate) as provider:
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        yield provider
        provider.shutdown()


def start(nodes: Nodes, *arguments: str) -> Node:
    node = realm_support.start(nodes, PORT, *arguments)
    sinew(node.home, "role", "team", *RIGHTS, "--yes")
    sinew(node.home, "grant", "admin", "--everything", "--yes", cwd=node.home)
    admin(node, "queue", "create", "q")
    return node


def admin(node: Node, *arguments: object) -> list[Any]:
    done = node.sinew(*arguments, "--json", f"--identity={node.home}/admin.id")
    return [json.loads(line) for line in done.stdout.splitlines()]


def grant(node: Node, name: str, *flags: object) -> str:
    """Returns the flag with which the command logs in."""
    sinew(node.home, "grant", name, *(flags or ["--role=team"]), cwd=node.home)
    return f"--identity={node.home}/{name}.id"


def password(node: Node, name: str) -> str:
    return str(json.loads(sinew(node.home, "grant", name, "--role=team", "--secret", "--json", "--yes").stdout)["token"])


def schedule(node: Node, name: str, *login: str, every: str = "1s") -> None:
    node.sinew("queue", "schedule", "q", name, name, f"--every={every}", *login)


def listed(node: Node) -> dict[str, tuple[str | None, bool]]:
    return {row["name"]: (row["owner"], row["paused"]) for row in admin(node, "queue", "schedules")}


def revoke(node: Node, target: str) -> list[str]:
    """Returns the names of the schedules that the command says it has paused."""
    said = json.loads(sinew(node.home, "revoke", target, "--yes", "--json").stdout)
    return [row["name"] for row in said["schedules"]["paused"]]


def jobs(node: Node, name: str) -> int:
    return sum(row.get("payload") == name for row in admin(node, "sub", "$queue.q.>", "--from=first", "--no-follow"))


def added_during_two_ticks(node: Node, name: str, clock: str) -> int:
    """The jobs that one schedule adds while another fires at least twice."""
    before = jobs(node, name)
    start = jobs(node, clock)
    wait_until(lambda: jobs(node, clock) > start + 2, f"{clock} fires")
    return jobs(node, name) - before


def test_a_revocation_pauses_a_schedule_until_another_login_sets_it(nodes: Nodes) -> None:
    node = start(nodes)
    sinew(node.home, "role", "local", *RIGHTS, "--read=$queue.q.>", "--yes")
    contractor = grant(node, "contractor")
    clerk = grant(node, "clerk")
    schedule(node, "payout", contractor)
    schedule(node, "monthly", contractor, every="30d")
    schedule(node, "reminder", clerk)
    schedule(node, "nobodys", "--realm=plant")

    said = sinew(node.home, "revoke", "contractor", "--yes").stderr.decode()
    assert "paused the schedule payout of q, set by contractor" in said and "monthly" in said and "reminder" not in said
    assert "1 schedule has no owner and keeps firing" in said
    wait_for_finding(node, "warning", "2 schedules of q are paused")

    node.stop()
    node.start()
    expected = {"payout": ("contractor", True), "monthly": ("contractor", True), "reminder": ("clerk", False), "nobodys": (None, False)}
    assert listed(node) == expected
    assert added_during_two_ticks(node, "payout", "nobodys") == 0

    rows = realm_support.Login(node, "web", "--everything").ok("GET /streams/q/schedules")["schedules"]
    assert {row["name"]: (row["owner"], row["paused"]) for row in rows} == expected
    table = node.sinew("queue", "schedules", "q", clerk).stdout.decode()
    assert any({"payout", "paused", "contractor"} <= set(line.split()) for line in table.splitlines())

    schedule(node, "payout", clerk)
    assert added_during_two_ticks(node, "payout", "nobodys") > 0
    assert revoke(node, "clerk") == ["payout", "reminder"]
    assert revoke(node, "clerk") == ["monthly", "payout", "reminder"], "a repeated command names all"

    said = node.sinew("queue", "schedule", "q", "monthly", "--every=1h", "--realm=plant").stderr.decode()
    assert "belonged to contractor, and now has no owner" in said
    assert 'had set the payload "monthly"' in said


def test_a_schedule_pauses_while_its_owner_lacks_the_permission_or_the_line(nodes: Nodes) -> None:
    node = start(nodes)
    schedule(node, "clock", f"--identity={node.home}/admin.id")
    contractor = grant(node, "contractor")
    schedule(node, "payout", contractor)
    schedule(node, "monthly", contractor, every="30d")
    before = {row["name"]: row["next"] for row in admin(node, "queue", "schedules")}

    def reasons() -> set[str | None]:
        return {row.get("pause_reason") for row in admin(node, "queue", "schedules") if row["name"] != "clock"}

    def apply(text: str) -> None:
        (node.home / "list").write_text(text)
        sinew(node.home, "acl", "apply", node.home / "list", "--yes")

    for pattern, replacement, reason in [
        (r"\$queue\.q\.>", "elsewhere", "its owner may not publish to $queue.q.5"),
        (r"clients\.contractor.*\n", "", "the access list has no line that admits its owner"),
    ]:
        apply(re.sub(pattern, replacement, sinew(node.home, "acl").stdout.decode()))
        assert reasons() == {reason}
        wait_for_finding(node, "warning", "1 schedule of q is paused")
        assert added_during_two_ticks(node, "payout", "clock") == 0

        sinew(node.home, "acl", "undo", "--yes")
        assert reasons() == {None}
        wait_until(lambda: added_during_two_ticks(node, "payout", "clock"), "it has resumed")

    assert before["monthly"] in [row["next"] for row in admin(node, "queue", "schedules")], "it has missed no tick"

    # Another login takes it over, with the same interval.
    sinew(node.home, "grant", "contractor", "--publish=elsewhere", "--yes")
    wait_until(lambda: node.metric("sinew_stream_schedules_paused") == 1, "the leader has paused it")
    schedule(node, "payout", grant(node, "clerk"))
    assert added_during_two_ticks(node, "payout", "clock") > 0


def test_a_login_stays_the_owner_when_its_password_changes(nodes: Nodes) -> None:
    node = start(nodes)
    schedule(node, "old", "--login", password(node, "anna"), "--pin", pin(node))
    password(node, "anna")
    assert listed(node) == {"old": ("anna", False)}
    assert revoke(node, "anna") == ["old"]

    # The name is free again, and its next holder is another login.
    schedule(node, "new", "--login", password(node, "anna"), "--pin", pin(node))
    password(node, "anna")
    assert listed(node) == {"old": ("anna", True), "new": ("anna", False)}


def test_a_certificate_of_an_invite_is_revoked_by_its_name_or_with_the_invite(nodes: Nodes) -> None:
    node = start(nodes)
    sinew(node.home, "invite", "site", "--role=team", cwd=node.home)
    for name in ("site-a", "site-b"):
        schedule(node, name, grant(node, name, "--invite=site.invite"), every="1h")

    assert revoke(node, "site-a") == ["site-a"]
    assert listed(node) == {"site-a": ("site-a", True), "site-b": ("site-b", False)}
    assert revoke(node, "site") == ["site-b"]


def test_a_token_pauses_by_any_name_of_its_user_and_not_by_expiring(nodes: Nodes, provider: Provider, certificate: Pair) -> None:
    node = start(nodes)
    node.stop()
    node.command[:0] = ["env", f"SSL_CERT_FILE={certificate[0]}"]
    node.start()
    add_lines(node, f'issuers.acme = {{ issuer = "{provider.url}", audience = "app", role = "team" }}')

    expiry = time.time() + 8
    groups = [f"group-{number}" for number in range(200)]
    for user in ("carl", "anna", "bert"):
        lifetime = {"exp": expiry} if user == "carl" else {}
        token = provider.token(user, groups=groups, email=f"{user}@example.com", email_verified=True, **lifetime)
        schedule(node, user, "--login", token, "--pin", pin(node))

    # This line is younger than the schedules, and names the same people by another claim.
    add_lines(node, f'issuers.mail = {{ issuer = "{provider.url}", audience = "mail", role = "team", claim = "email" }}')
    assert revoke(node, "acme:anna") == ["anna"]
    assert revoke(node, "mail:bert@example.com") == ["bert"]

    wait_until(lambda: time.time() > expiry, "the token has expired")
    assert added_during_two_ticks(node, "bert", "carl") == 0
    assert listed(node) == {"anna": ("acme:anna", True), "bert": ("acme:bert", True), "carl": ("acme:carl", False)}


def test_the_schedules_of_nats_clients_have_owners(nodes: Nodes, certificate: Pair) -> None:
    sinew(nodes.home, "realm", "new", "plant", "--at", f"127.0.0.1:{PORT}", "--dir", nodes.home / "realm")
    settings = [f"join_file={nodes.home}/realm/join", f"tls.certificate={certificate[0]}", f"tls.key={certificate[1]}"]
    settings += [f"tls.client_ca={certificate[0]}", "tls.login=common_name"]
    node = nodes.node(*(f"--set={setting}" for setting in settings), listen=(f"quic://127.0.0.1:{PORT}", "nats", "nats+tls", "http"))
    sinew(node.home, "role", "team", *RIGHTS, "--yes")
    add_lines(node, 'issuers.devices = { tls = true, role = "team" }')
    grant(node, "admin", "--everything", "--yes")

    headers = {"Nats-Schedule": "@every 1s", "Nats-Schedule-Target": "s.out"}
    with Client(node.port("nats"), realm_support.Login(node, "boss", "--everything").token) as client:
        client.api("STREAM.CREATE.s", name="s", subjects=["s.>"], allow_msg_schedules=True)
    with Client(node.port("nats"), password(node, "anna")) as client:
        assert "error" not in json.loads(client.request("s.anna", headers=headers).data)

    files = (node.home / "door.pem", node.home / "door.key")
    request = "req -x509 -newkey ed25519 -nodes -addext basicConstraints=CA:FALSE -subj /CN=door".split()
    openssl(*request, "-CA", certificate[0], "-CAkey", certificate[1], "-out", files[0], "-keyout", files[1])
    tls = ssl.create_default_context(cafile=certificate[0])
    tls.load_cert_chain(*files)

    block = "NATS/1.0\r\n" + "".join(f"{key}: {value}\r\n" for key, value in headers.items()) + "\r\n"
    with socket.create_connection(("127.0.0.1", node.port("nats+tls")), PATIENCE) as plain:
        plain.makefile().readline()
        with tls.wrap_socket(plain, server_hostname="localhost") as stream:
            stream.sendall(b'CONNECT {"verbose":false,"headers":true}\r\n')
            stream.sendall(f"HPUB s.door _INBOX.a {len(block)} {len(block)}\r\n{block}\r\n".encode())
            wait_until(lambda: listed(node) == {"s.anna": ("anna", False), "s.door": ("door", False)}, "both are stored")

    assert [revoke(node, "anna"), revoke(node, "devices:door")] == [["s.anna"], ["s.door"]]
    wait_until(lambda: node.metric("sinew_stream_schedules_paused") == 2, "the leader has paused both")


def test_a_schedule_stays_paused_under_the_next_leader(nodes: Nodes) -> None:
    first = start(nodes)
    joining = (f"--set=join_file={nodes.home}/realm/join", "--bootstrap", first.ready["mesh"][0])
    mesh = [first, nodes.node(*joining, listen=()), nodes.node(*joining, listen=())]
    wait_until(lambda: all(node.metric("sinew_peers") == 2 for node in mesh), "the mesh is complete")
    admin(first, "store", "want", 3)
    wait_until(lambda: all(node.metric('sinew_store_now{count="may_fail"}') for node in mesh), "any replica may fail")

    schedule(mesh[1], "payout", grant(first, "contractor"))
    schedule(mesh[2], "reminder", grant(first, "clerk"))
    assert revoke(first, "contractor") == ["payout"]

    [leader] = [row["node"] for row in admin(first, "store")[0]["replicas"] if row["role"] == "leader"]
    mesh.sort(key=lambda node: node.ready["node"] == leader)
    mesh[2].kill()
    assert listed(mesh[0]) == {"payout": ("contractor", True), "reminder": ("clerk", False)}
    assert added_during_two_ticks(mesh[0], "payout", "reminder") == 0


def test_ticks_count_against_the_current_rate_of_their_owner(nodes: Nodes) -> None:
    node = start(nodes)
    web = grant(node, "web")
    schedule(node, "clock", f"--identity={node.home}/admin.id")
    large = "x" * 10_000
    for number in range(8):
        node.sinew("queue", "schedule", "q", f"large-{number}", large, "--every=1s", web)

    sinew(node.home, "role", "team", *RIGHTS, "--quota=rate=10KiB", "--yes")
    wait_until(lambda: node.metric("sinew_schedule_ticks_throttled_total"), "ticks wait for the quota")

    began = time.monotonic()
    added = added_during_two_ticks(node, large, "clock")
    assert 0 < added <= 1.03 * (time.monotonic() - began) + 2


def test_an_import_keeps_a_pause_and_says_who_owns_the_rest(nodes: Nodes) -> None:
    node = start(nodes)
    schedule(node, "payout", grant(node, "contractor"), every="1h")
    schedule(node, "reminder", grant(node, "clerk"), every="1h")
    revoke(node, "contractor")
    wait_until(lambda: node.metric("sinew_stream_schedules_paused"), "the leader has paused it")

    admin(node, "store", "backup", node.home / "backup")
    admin(node, "stream", "rm", "q")
    said = node.sinew("stream", "import", node.home / "backup", "q", f"--identity={node.home}/admin.id").stderr.decode()
    assert "payout stays paused" in said and "reminder was set by clerk" in said
    assert listed(node) == {"payout": ("admin", True), "reminder": ("admin", False)}
