"""Generated types: every pair in a union, and every kind of alias, in every kind of container."""

import enum
import itertools
import uuid
from dataclasses import dataclass, make_dataclass
from datetime import date, datetime
from decimal import Decimal

import pydantic
import pytest
from typing_extensions import TypedDict

from sinew._codec import decoder, encode_argument
from sinew._warnings import warn_once


@dataclass
class Address:
    city: str


class Colour(enum.Enum):
    RED = "red"


class Level(enum.Enum):
    LOW = 1


ID = uuid.UUID(int=7)
# Many of them look alike in JSON.
SAMPLES = {
    str: ["", "red", "1", "12.50", "2026-03-01", str(ID)],
    int: [1, 2**60 + 1],
    float: [1.0, 12.5],
    bool: [True],
    uuid.UUID: [ID],
    Decimal: [Decimal("12.50"), Decimal(1)],
    date: [date(2026, 3, 1)],
    datetime: [datetime(2026, 3, 1)],
    Colour: [Colour.RED],
    Level: [Level.LOW],
    Address: [Address("Oslo")],
    dict: [{}, {"city": "Oslo"}],
    dict[str, int]: [{"1": 1}],
    dict[int, int]: [{1: 1}],
    list[str]: [[], ["a", "a"], [str(ID)]],
    list[uuid.UUID]: [[ID]],
    list[Address]: [[Address("Oslo")]],
    set[str]: [{"a"}],
    tuple[str, ...]: [("a",)],
}


def containers(kind, value):
    yield kind, value
    yield kind | None, value
    yield list[kind], [value]
    yield tuple[int, kind], (1, value)
    yield dict[uuid.UUID, kind], {ID: value}
    yield in_dataclass(kind, value)


def in_dataclass(kind, value):
    job = make_dataclass("Job", [("field", kind)])
    return job, job(value)


@pytest.fixture
def warnings(caplog):
    """Returns a function that gives the warnings since its last call. After it, the same warnings are logged again."""

    def take():
        texts = [record.getMessage() for record in caplog.records if record.name == "sinew"]
        caplog.clear()
        warn_once.cache_clear()
        return texts

    take()
    return take


def round_trip(kind, value):
    return decoder(kind)(encode_argument(value))


@pytest.mark.parametrize("first", SAMPLES, ids=str)
def test_the_first_member_of_a_union_always_arrives(first):
    for second, value in itertools.product(SAMPLES, SAMPLES[first]):
        for field in containers(first | second, value):
            kind, job = in_dataclass(*field)
            assert repr(round_trip(kind, job)) == repr(job), field


@pytest.mark.parametrize("second", SAMPLES, ids=str)
def test_a_later_member_arrives_or_is_warned_of(second, warnings):
    for first, value in itertools.product(SAMPLES, SAMPLES[second]):
        # Text and dicts are parsed by a stricter member before them.
        is_parsed = second in (str, dict, dict[str, int]) or (first, second) == (list[uuid.UUID], list[str])
        for field in containers(first | second, value):
            kind, job = in_dataclass(*field)
            payload = encode_argument(job)
            if warned := warnings():
                assert "in Job.field arrives as" in warned[0]
            else:
                assert decoder(kind)(payload) == job or is_parsed, field


def test_a_key_that_may_be_text_is_text(warnings):
    kind, job = in_dataclass(dict[int | str, int], {"1": 1})
    assert round_trip(kind, job) == job
    assert not warnings()
    assert round_trip(kind, kind({1: 1})) == job
    assert "arrives as str" in warnings()[0]


ALIASES = [
    ({"alias": "a"}, {"a": 500}),
    ({"serialization_alias": "s"}, {"cents": 500}),
    ({"validation_alias": "v"}, {"v": 500}),
    ({"validation_alias": pydantic.AliasChoices("v", "w"), "serialization_alias": "s"}, {"w": 500}),
    ({"validation_alias": pydantic.AliasPath("v", "w")}, {"v": {"w": 500}}),
]


@pytest.mark.parametrize("extra", ["ignore", "forbid"])
@pytest.mark.parametrize(("aliases", "arguments"), ALIASES)
def test_a_field_with_an_alias_arrives(aliases, arguments, extra):
    class Model(pydantic.BaseModel, extra=extra):
        cents: int = pydantic.Field(0, **aliases)

    @pydantic.dataclasses.dataclass(config={"extra": extra})
    class Data:
        cents: int = pydantic.Field(0, **aliases)

    # As release 0.1.2 stored it.
    assert decoder(Data)(b'{"cents":500}').cents == 500

    for inner in Model, Data:
        value = inner(**arguments)
        assert value.cents == 500
        assert round_trip(inner, arguments) == value

        root = pydantic.RootModel[list[inner]]
        more = [(Address | inner, value), (root, root([value])), (TypedDict("Row", {"a": inner}), {"a": value})]
        for kind, field in [*containers(inner, value), *more, (dict | inner, {"s": "x"})]:
            outer = pydantic.create_model("Outer", field=(kind, ...))
            assert round_trip(outer, outer(field=field)).field == field


def test_a_field_that_cannot_be_renamed_gets_its_default_with_a_warning(warnings):
    class Model(pydantic.BaseModel):
        cents: int = pydantic.Field(0, validation_alias=pydantic.AliasPath("amounts", 0))

    assert round_trip(Model, Model(amounts=[500])).cents == 0
    assert "set validate_by_name" in warnings()[0]


def test_a_masked_secret_is_read_with_a_warning(warnings):
    for kind, field in containers(pydantic.SecretStr, pydantic.SecretStr("card-7")):
        model = pydantic.create_model("Payment", field=(kind, ...))
        assert isinstance(round_trip(model, model(field=field)), model)
        assert "a secret in Payment as asterisks" in warnings()[0]


def test_a_job_that_changes_is_pushed_with_one_warning(sinew_client, warnings):
    _, job = in_dataclass(str | uuid.UUID, ID)
    assert [sinew_client.queue("jobs").push(job).seq for _ in range(3)] == [1, 2, 3]
    assert len([text for text in warnings() if "the UUID in Job.field arrives as str" in text]) == 1
