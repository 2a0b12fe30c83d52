"""The schemas, versions and weights of procedures."""

import dataclasses
import datetime
import decimal
import enum
import json
import uuid
from collections.abc import Iterator
from typing import Annotated, Any, Literal, NamedTuple, NotRequired, TypedDict

import jsonschema
import msgspec
import pydantic
import pytest
from conftest import command, wait_until

import sinew
from sinew import _codec, _schema


class Colour(enum.Enum):
    RED = "red"


class Point(NamedTuple):
    x: float
    y: float = 0


class Note(TypedDict):
    text: str
    tags: NotRequired[set[str]]


class Model(pydantic.BaseModel):
    count: int = pydantic.Field(gt=0, serialization_alias="n")


class Struct(msgspec.Struct):
    colour: Colour


@dataclasses.dataclass
class Tree:
    name: str
    children: list["Tree"] = dataclasses.field(default_factory=list)


@dataclasses.dataclass
class Invoice:
    id: uuid.UUID
    total: decimal.Decimal
    due: datetime.date | None
    pdf: bytes


# A class whose name is also that of a model.
Namesake = dataclasses.make_dataclass("Model", [("text", str)])


@pytest.mark.parametrize(
    ("kind", "value", "wrong"),
    [
        (int, 1, 1.5),
        (bool | None, None, 0),
        (Literal["a", 2], 2, "b"),
        (list[Colour], [Colour.RED], ["blue"]),
        (Point, Point(1, 2), [1, 2, 3]),
        (tuple[int, str], (1, "a"), ["a", 1]),
        (dict[int, list[float]], {1: [0.5]}, {"1": ["a"]}),
        (Note, {"text": "a", "tags": {"b"}}, {"tags": []}),
        (Tree, Tree("a", [Tree("b")]), {"name": "a", "children": [{"name": 1, "children": []}]}),
        (Invoice, Invoice(uuid.uuid4(), decimal.Decimal("1.10"), None, b"\xff"), {"id": 1}),
        (Annotated[int, pydantic.Field(gt=0)], 1, 0),
        (list[Struct], [Struct(Colour.RED)], [{"colour": "blue"}]),
        (tuple[Namesake, Model], (Namesake("a"), Model(count=1)), [{"text": "a"}, {"text": "a"}]),
        (tuple[Model, Namesake], (Model(count=1), Namesake("a")), [{"n": 1}, {"n": 1}]),
    ],
)
def test_a_schema_allows_what_is_sent_and_refuses_what_cannot_be_read(kind: Any, value: Any, wrong: Any) -> None:
    written, read = (_schema.of_payload(kind, is_read=is_read) for is_read in (False, True))
    jsonschema.Draft202012Validator.check_schema(written)
    jsonschema.Draft202012Validator.check_schema(read)
    jsonschema.validate(json.loads(_codec.to_json(value)[0]), written)

    with pytest.raises(ValueError):  # noqa: PT011
        _codec.decoder(kind)(*_codec.to_json(wrong))
    for schema in (written, read):
        assert not jsonschema.Draft202012Validator(schema).is_valid(wrong)


def test_a_field_with_a_default_is_optional_only_in_an_argument() -> None:
    schemas: list[Any] = [_schema.of_payload(Tree, is_read=is_read) for is_read in (True, False)]
    assert [schema["$defs"]["Tree"]["required"] for schema in schemas] == [["name"], ["name", "children"]]


def described(name: str) -> list[Any]:
    return [json.loads(line) for line in command("svc", "get", name, "--json").splitlines()]


def test_the_command_shows_the_annotations_version_weight_and_health(hub: sinew.blocking.Client) -> None:
    class Opaque(pydantic.BaseModel, arbitrary_types_allowed=True):
        error: OSError

    def plain(text: str, request: sinew.Request) -> None: ...
    def streams(items: Iterator[int]) -> Iterator[bool]:
        yield True

    def opaque(number: int) -> Opaque: ...  # type: ignore[empty-body]
    def large(choice: Literal[tuple(range(20_000))]) -> None: ...  # type: ignore[valid-type]

    hub.serve("plain", plain, version="2", weight=5).set_health("degraded")
    [row] = described("plain")
    assert (row["version"], row["weight"], row["health"]) == ("2", 5, "degraded")
    assert row["schema"] == {
        "argument": {"type": "string", "contentMediaType": "text/plain"},
        "result": {"type": "null"},
    }

    for handler, schema in [
        (streams, {"input_item": {"type": "integer"}, "output_item": {"type": "boolean"}}),
        (opaque, {"argument": {"type": "integer"}}),
        (large, None),
        (lambda body: body, None),
    ]:
        with hub.serve("other", handler):
            assert [row["schema"] for row in described("other")] == [schema]


def test_calls_follow_versions_and_weights(hub: sinew.blocking.Client) -> None:
    def versions() -> set[str]:
        return {hub.call("which", result=str) for _ in range(50)}

    with sinew.blocking.connect() as old, sinew.blocking.connect() as new:
        old.serve("which", lambda: "old", version="1")
        new.serve("which", lambda: "new", version="2", weight=0)
        assert versions() == {"old"}
        assert {answer.instance for answer in hub.gather("which")} == {one.instance for one in hub.lookup("which")}

        command("svc", "weight", "which", "100", "--for-version", "2")
        assert {hub.call("which", version="2", result=str) for _ in range(20)} == {"new"}
        with pytest.raises(sinew.NoProvider, match="3"):
            hub.call("which", version="3")

        command("svc", "weight", "which", "0", "--for-version", "1")
        wait_until(lambda: versions() == {"new"})

    with pytest.raises(sinew.InvalidArgument, match="weight"):
        hub.serve("heavy", lambda: None, weight=10_001)
