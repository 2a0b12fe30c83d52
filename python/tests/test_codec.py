import enum
import uuid
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, NotRequired, TypedDict

import msgspec
import pydantic
import pytest

import sinew
from sinew._codec import decoder, encode, encoder


class Colour(enum.Enum):
    RED = "red"


class Size(enum.StrEnum):
    BIG = "big"


class Model(pydantic.BaseModel, strict=True):
    when: datetime


class Struct(msgspec.Struct):
    n: int


class Row(TypedDict):
    a: int
    b: NotRequired[str]


@dataclass
class Tree:
    colour: Colour
    children: list["Tree"] = field(default_factory=list)


NOW = datetime.now(UTC)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (str, '"quoted"'),
        (str, ""),
        (bytes | None, None),
        (bytes | None, b""),
        (Any, "42"),
        (str | None, "123"),
        (str | None, None),
        (int | None, None),
        (Any, "bare words"),
        (Literal["on", "off"], "on"),
        (Size, Size.BIG),
        (Tree, Tree(Colour.RED, [Tree(Colour.RED)])),
        (list[Model], [Model(when=NOW)]),
        (dict[int, Struct], {1: Struct(2)}),
        (Row, {"a": 1}),
        (tuple[uuid.UUID, Decimal, datetime], (uuid.uuid4(), Decimal("0.10"), NOW)),
        (set[int], {1, 2}),
    ],
)
def test_values_come_back_as_they_were(kind, value):
    for sent in (encode(value), encoder(kind)(value)):
        assert decoder(kind)(*sent) == value


@pytest.mark.parametrize(
    ("kind", "payload", "words"),
    [
        (int, b"true", "expected int"),
        (int, b"x", "not JSON"),
        (str, b"\xff", "utf-8"),
        (list, b"[" * 100_000, "not JSON"),
        (Tree, b"{}", "Tree needs colour"),
        (Tree | None, b'{"colour":"red","children":[{"colour":3}]}', "children: colour: 3"),
        (Model, b'{"when":[]}', "when"),
        (Struct, b'{"n":"1"}', "int"),
        (tuple[int, int], b"[1]", "2 items"),
    ],
    ids=range(9),
)
def test_wrong_payloads_say_what_is_wrong(kind, payload, words):
    with pytest.raises(ValueError, match=words):
        decoder(kind)(payload, None)


def test_json_strings_have_quotes():
    assert encoder(sinew.Json[str])("a")[0] == b'"a"' and decoder(sinew.Json[str])(b'"a"', None) == "a"


@dataclass
class Created:
    order: int


@dataclass
class Refunded:
    order: int
    cents: int = 0


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Created | Refunded, Refunded(7, 500)),
        (Refunded | Created | None, Created(7)),
        (list[Created] | list[Refunded], [Refunded(7, 500)]),
        (dict[int, Created | Refunded], {1: Created(7), 2: Refunded(7)}),
        (float | int, 2**60 + 1),
        (float | int, 1),
        (float | int, 1.0),
    ],
)
def test_a_union_gives_the_type_that_was_sent(kind: Any, value: object) -> None:
    assert repr(decoder(kind)(*encode(value))) == repr(value)


def test_a_union_ignores_the_fields_of_a_newer_sender() -> None:
    assert decoder(Created | Refunded | dict)(b'{"order":7,"cents":5,"new":1}', None) == Refunded(7, 5)


class Point(NamedTuple):
    x: int
    y: int = 0


@pydantic.dataclasses.dataclass
class Upload:
    content: bytes
    link: pydantic.AnyUrl


@dataclass
class Cancelled:
    order: Annotated[int, pydantic.Field(gt=0)]


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Size, Size.BIG),
        (Point, Point(1, 2)),
        (float, 2**60 + 1),
        (Decimal | float, 0.1),
        (Literal[Colour.RED], Colour.RED),
        (dict[uuid.UUID, dict[Colour, bytes]], {uuid.uuid4(): {Colour.RED: b"\xff"}}),
        (dict[int | None, Path], {1: Path("a.png"), None: Path("/")}),
        (list[timedelta], [timedelta(0), timedelta(microseconds=-1), timedelta.max, timedelta.min]),
        (list[datetime | str], [NOW, "soon"]),
        (Upload, Upload(b"abcd", pydantic.AnyUrl("https://example.com/a"))),
        (list[pydantic.AnyUrl], [pydantic.AnyUrl("https://example.com/a")]),
        (list[Annotated[bytes, pydantic.Field(min_length=1)]], [b"\xff\xfe"]),
        (list[Annotated[timedelta, msgspec.Meta(title="t")]], [timedelta(-3, 5, 70)]),
        (Annotated[int, []], 1),
    ],
)
def test_everyday_values_arrive_equal(kind: Any, value: object) -> None:
    assert repr(sinew.Message("a", encode(value)[0]).json(kind)) == repr(value)


@pytest.mark.parametrize(
    ("kind", "value", "words"),
    [
        (Created | Cancelled, Cancelled(7), "fits both"),
        (Created | Cancelled | str, Cancelled(7), "fits both"),
        (list[Created] | list[Cancelled], [Cancelled(7)], "fits both"),
        (list[bytes | str], ["abcd"], "fits both"),
        (Cancelled, Cancelled(0), "greater than 0"),
        (Annotated[int, msgspec.Meta(gt=0)], 0, ">= 1"),
        (Annotated[bytes, "raw"], b'"abcd"', "as they are"),
        (str, None, "expected str, not None"),
        (bytes, None, "expected bytes, not None"),
        (dict[str, int], {"count": "1"}, "count: expected int"),
        (dict, {"counts": {"1": 2, 1: 3}}, "counts: two keys would both arrive as '1'"),
        (dict, {None: 1, "null": 2, uuid.UUID(int=1): 3}, "two keys would both arrive as 'null'"),
        (dict, {"rows": [{"owner": object()}]}, "rows: 0: owner: cannot send"),
        (str, pydantic.SecretStr("a"), "cannot send"),
    ],
)
def test_what_would_arrive_changed_is_refused(kind: Any, value: object, words: str) -> None:
    with pytest.raises((ValueError, TypeError), match=words):
        decoder(kind)(*encode(value))


@pytest.mark.parametrize(
    ("kind", "payload", "mark", "value"),
    [
        (str, b"", None, ""),
        (str | None, b"", None, ""),
        (str | None, b"null", None, None),
        (str | None, b"42", None, "42"),
        (int | str, b"42", "text", "42"),
        (int | None, b"", None, None),
        (Any, b"42", None, 42),
        (uuid.UUID, b'"00000000-0000-0000-0000-000000000007"', None, uuid.UUID(int=7)),
        (list[bytes], b'["/w=="]', None, [b"\xff"]),
        (pydantic.RootModel[list[bytes]], b'["SKU12345"]', None, pydantic.RootModel[list[bytes]]([b"SKU12345"])),
        (Created, b'{"order":7}', "text", Created(7)),
    ],
)
def test_what_release_0_1_7_has_stored_is_read_as_before(kind, payload, mark, value):
    assert decoder(kind)(payload, mark) == value


def test_nothing_and_empty_values_differ_in_every_kind_of_call(sinew_client):
    def items(values: Iterator[str | bytes | None]) -> Iterator[str | bytes | None]:
        yield from values

    def nothing(values: Iterator[bytes]):
        list(values)

    sinew_client.serve("items", items)
    sinew_client.serve("nothing", nothing)
    sinew_client.serve("relay", lambda: sinew_client.call("nothing", result=sinew.Reply))

    values = ["", "", None, b"", "", None]
    assert list(sinew_client.exchange("items", values, result=str | bytes | None)) == values
    assert list(sinew_client.call_stream("items", "", result=Any)) == [""]
    assert list(sinew_client.call_stream("items")) == list(sinew_client.call_stream("nothing")) == []
    assert sinew_client.upload("nothing", ["a"], result=str | None) is None
    assert sinew_client.call("relay", result=bytes | None) is None


def test_text_that_looks_like_json_stays_text(sinew_client: sinew.blocking.Client) -> None:
    values = ["42", 42, "null", None, '"Hi"', ""]
    received = []

    def echo(value: int | str | None) -> int | str | None:
        received.append(value)
        return value

    sinew_client.serve("echo", echo, cache=sinew.Cache(ttl=300))
    for value in values * 2:
        assert sinew_client.call("echo", value, result=int | str | None) == value

    received.clear()
    for value in values:
        sinew_client.queue("jobs").push(value)
    sinew_client.queue("jobs").run(echo, max_jobs=len(values))
    assert sorted(map(repr, received)) == sorted(map(repr, values))
