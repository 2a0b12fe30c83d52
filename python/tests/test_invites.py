"""The argument `invite` of `embedded`."""

import pathlib
import traceback

import pytest
from conftest import command

import sinew


@pytest.fixture
def join_file(meeting_point):
    command("realm", "new", "house", "--dir", "secrets", "--at", meeting_point)
    return pathlib.Path("secrets/join")


@pytest.mark.parametrize("form", [pathlib.Path, str, bytes, pathlib.Path.read_text, pathlib.Path.read_bytes])
def test_an_invite_is_a_path_or_a_text(join_file, meeting_point, form):
    with sinew.blocking.embedded(mesh=meeting_point, invite=form(join_file)) as client:
        assert client.node.realm == "house"


def test_an_error_does_not_show_a_damaged_invite(join_file):
    text = join_file.read_text()
    secret = text.split()[0]

    for damaged in (text.replace(secret, secret[:-9]), secret[3:], b"\xff" + secret.encode()):
        with pytest.raises(sinew.Error) as raised:
            sinew.blocking.embedded(invite=damaged)
        assert "invite: invite" not in str(raised.value)
        assert secret[30:50] not in repr(raised.value) + "".join(traceback.format_exception(raised.value))


def test_an_empty_invite_starts_no_node():
    with pytest.raises(sinew.InvalidArgument, match="invite is empty"):
        sinew.blocking.embedded(invite="")
