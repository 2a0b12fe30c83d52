import enum
import uuid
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
    for payload in (encode(value), encoder(kind)(value)):
        assert decoder(kind)(payload) == value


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
        decoder(kind)(payload)


def test_json_strings_have_quotes():
    assert encoder(sinew.Json[str])("a") == b'"a"' and decoder(sinew.Json[str])(b'"a"') == "a"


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
    assert repr(decoder(kind)(encode(value))) == repr(value)


def test_a_union_ignores_the_fields_of_a_newer_sender() -> None:
    assert decoder(Created | Refunded | dict)(b'{"order":7,"cents":5,"new":1}') == Refunded(7, 5)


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
    assert repr(sinew.Message("a", encode(value)).json(kind)) == repr(value)


@pytest.mark.parametrize(
    ("kind", "value", "words"),
    [
        (Created | Cancelled, Cancelled(7), "fits both"),
        (Created | Cancelled | str, Cancelled(7), "fits both"),
        (list[Created] | list[Cancelled], [Cancelled(7)], "fits both"),
        (list[bytes | str], ["abcd"], "fits both"),
        (Cancelled, Cancelled(0), "greater than 0"),
        (Annotated[int, msgspec.Meta(gt=0)], 0, ">= 1"),
        (bytes | None, b'"abcd"', "as they are"),
        (str, pydantic.SecretStr("a"), "cannot send"),
    ],
)
def test_what_would_arrive_changed_is_refused(kind: Any, value: object, words: str) -> None:
    with pytest.raises((ValueError, TypeError), match=words):
        decoder(kind)(encode(value))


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
