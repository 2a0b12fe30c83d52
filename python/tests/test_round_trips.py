"""Generated types: every pair in a union, and every kind of alias, in every kind of container."""

import enum
import itertools
import json
import math
import typing
import uuid
from dataclasses import dataclass, make_dataclass
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any, Generic, TypeVar

import jsonschema
import msgspec
import numpy
import pydantic
import pytest
from typing_extensions import TypedDict

from sinew._codec import decoder, encode
from sinew._schema import of_payload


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


def round_trip(kind, value):
    return decoder(kind)(*encode(value))


@pytest.mark.parametrize("first", SAMPLES, ids=str)
def test_the_first_member_of_a_union_always_arrives(first):
    for second, value in itertools.product(SAMPLES, SAMPLES[first]):
        for field in containers(first | second, value):
            kind, job = in_dataclass(*field)
            assert repr(round_trip(kind, job)) == repr(job), field


@pytest.mark.parametrize("second", SAMPLES, ids=str)
def test_a_later_member_arrives_or_is_refused(second):
    for first, value in itertools.product(SAMPLES, SAMPLES[second]):
        # Text and dicts are parsed by a stricter member before them.
        is_parsed = second in (str, dict, dict[str, int]) or (first, second) == (list[uuid.UUID], list[str])
        for field in containers(first | second, value):
            kind, job = in_dataclass(*field)
            try:
                sent = encode(job)
            except ValueError as refusal:
                assert "in Job.field would arrive as" in str(refusal)
            else:
                assert decoder(kind)(*sent) == job or is_parsed, field


def test_a_key_that_may_be_text_is_text():
    kind, job = in_dataclass(dict[int | str, int], {"1": 1})
    assert round_trip(kind, job) == job
    with pytest.raises(ValueError, match="would arrive as str"):
        encode(kind({1: 1}))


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
    assert decoder(Data)(b'{"cents":500}', None).cents == 500

    for inner in Model, Data:
        value = inner(**arguments)
        assert value.cents == 500
        assert round_trip(inner, arguments) == value

        root = pydantic.RootModel[list[inner]]
        more = [(Address | inner, value), (root, root([value])), (TypedDict("Row", {"a": inner}), {"a": value})]
        for kind, field in [*containers(inner, value), *more, (dict | inner, {"s": "x"})]:
            outer = pydantic.create_model("Outer", field=(kind, ...))
            assert round_trip(outer, outer(field=field)).field == field


def test_a_field_that_cannot_be_renamed_is_refused():
    class Model(pydantic.BaseModel):
        cents: int = pydantic.Field(0, validation_alias=pydantic.AliasPath("amounts", 0))

    with pytest.raises(ValueError, match="cents: .* set validate_by_name"):
        round_trip(Model, Model(amounts=[500]))


def test_a_masked_secret_is_refused():
    for kind, field in containers(pydantic.SecretStr, pydantic.SecretStr("card-7")):
        model = pydantic.create_model("Payment", field=(kind, ...))
        with pytest.raises(ValueError, match="field: .*secret as asterisks"):
            encode(model(field=field))
        with pytest.raises(ValueError, match="field: .*secret as asterisks"):
            decoder(model)(model(field=field).model_dump_json().encode(), None)


def test_a_secret_that_is_revealed_or_left_out_is_sent():
    class Login(pydantic.BaseModel):
        shown: pydantic.SecretStr
        hidden: pydantic.SecretStr = pydantic.Field(exclude=True)
        hint: str

        @pydantic.field_serializer("shown", when_used="json")
        def reveal(self, secret: pydantic.SecretStr) -> str:
            return secret.get_secret_value()

    class Account(Login):
        token: pydantic.SecretStr

    fields = {"shown": "a", "hidden": "b", "hint": "*" * 10}
    assert json.loads(encode(Login(**fields))[0]) == {"shown": "a", "hint": "*" * 10}
    with pytest.raises(ValueError, match="ann: token: .*secret as asterisks"):
        encode({"ann": Account(**fields, token="c")})


def test_a_job_that_would_change_is_not_pushed(sinew_client):
    _, job = in_dataclass(str | uuid.UUID, ID)
    with pytest.raises(ValueError, match="the UUID in Job.field would arrive as str"):
        sinew_client.queue("jobs").push(job)
    assert sinew_client.queue("jobs").jobs() == []


def records(kind):
    """A class of each library with one field of this type."""
    yield make_dataclass("Plain", [("field", kind)])
    yield msgspec.defstruct("Struct", [("field", kind)])
    yield pydantic.create_model("Model", field=(kind, ...))
    yield pydantic.create_model("Model64", field=(kind, ...), __config__={"ser_json_bytes": "base64"})
    yield pydantic.dataclasses.dataclass(make_dataclass("Checked", [("field", kind)]))


# The first is valid Base64, and the last differs between the two alphabets.
@pytest.mark.parametrize("data", [b"SKU12345", b"%PDF-1.7", b"", b"\xfb\xff"])
def test_bytes_survive_between_all_libraries(data):
    for kind, field in [*containers(bytes, data), (dict[bytes, int], {data: 1})]:
        for writer, reader in itertools.product([dict, *records(kind)], records(kind)):
            if data == b"\xfb\xff" and writer.__name__ in ("Model", "Checked"):
                with pytest.raises(ValueError, match="field: .*UTF-8"):
                    encode(writer(field=field))
            else:
                assert round_trip(reader, writer(field=field)).field == field, (writer, reader, kind)


def test_a_model_that_writes_base64_reads_its_own_json_without_a_mark():
    model = pydantic.create_model("Model64", field=(bytes, ...), __config__={"ser_json_bytes": "base64"})
    sent = model(field=b"\xfb\xff\xfe")
    assert decoder(model)(encode(sent)[0], None) == sent
    assert decoder(model)(b'{"field": "no Base64!"}', None).field == b"no Base64!"


def test_a_decimal_that_is_no_number_fails_at_the_sender():
    with pytest.raises(ValueError, match="total: NaN has no form"):
        encode({"total": Decimal("NaN")})


def test_a_field_with_its_own_form_for_bytes_keeps_working():
    class Encoded(pydantic.BaseModel):
        field: pydantic.Base64Bytes

    class Both(Encoded):
        text: bytes

    both = Both(field=b"/w==", text=b"abcd")
    assert round_trip(Encoded, {"field": b"\xff"}).field == b"\xff"
    assert round_trip(Both, both) == both
    with pytest.raises(ValueError, match="field: the sender writes bytes both as"):
        round_trip(make_dataclass("Plain", [("field", bytes), ("text", bytes)]), both)


@pytest.mark.parametrize("digits", ["19.99", "1.000000000000000001", "123456789012.345678", "1e-400", "1" * 30])
def test_a_decimal_gets_all_digits_of_a_number(digits):
    assert decoder(Decimal)(digits.encode(), None) == Decimal(digits)
    for kind, field in containers(Decimal, Decimal(digits)):
        payload = encode({"field": field})[0].replace(b'"%b"' % str(Decimal(digits)).encode(), digits.encode())
        for reader in records(kind):
            assert decoder(reader)(payload, None).field == field, (reader, kind)


@pytest.mark.parametrize("number", [math.nan, -math.inf])
def test_nan_fails_at_the_sender_with_its_field(number):
    for kind, field in [*containers(float, number), (Any, number)]:
        for writer in [dict, *records(kind)]:
            for value in (writer(field=field), [writer(field=field)], {"outer": writer(field=field)}):
                with pytest.raises(ValueError, match="field: "):
                    encode(value)


def test_a_model_may_leave_nan_out():
    class Model(pydantic.BaseModel):
        hidden: float = pydantic.Field(math.nan, exclude=True)
        missing: float | None = None

    assert encode(Model()) == (b'{"missing":null}', None)


def test_times_of_numpy_arrive_or_are_refused():
    times = numpy.array(["2027-01-05T10:00:00.000001"], "datetime64[ns]")
    assert round_trip(list[datetime], times) == [datetime(2027, 1, 5, 10, 0, 0, 1)]
    assert round_trip(timedelta, numpy.timedelta64(2000, "ns")) == timedelta(microseconds=2)
    for time in (times + 1, numpy.datetime64("NaT")):
        with pytest.raises(ValueError, match="at: cannot send"):
            encode({"at": time})


@pytest.mark.parametrize("extra", ["ignore", "forbid", "allow"])
def test_a_computed_field_is_sent_and_its_model_arrives(extra: Any) -> None:
    class Box(pydantic.BaseModel, extra=extra, alias_generator=str.upper):
        side: int

        @pydantic.computed_field
        def area(self) -> int:
            return self.side**2

    box = Box(SIDE=2)
    assert round_trip(Any, box) == {"SIDE": 2, "AREA": 4}
    for kind, field in containers(Box, box):
        outer = pydantic.create_model("Outer", field=(kind, ...))
        assert round_trip(kind, field) == field
        assert round_trip(outer, outer(field=field)).field == field


@pytest.mark.parametrize("text", ['"12"', '{"a":[1]}', "null"])
def test_a_json_field_arrives_as_its_schema_says(text: str) -> None:
    class Hook(pydantic.BaseModel):
        body: pydantic.Json[Any]

        @pydantic.computed_field
        def size(self) -> int:
            return 1

    hook = Hook(body=text)
    assert round_trip(Any, hook) == {"body": text, "size": 1}
    assert of_payload(Hook, is_read=False)["$defs"]["Hook"]["properties"]["body"]["type"] == "string"
    for kind, field in containers(Hook, hook):
        outer = pydantic.create_model("Outer", field=(kind, ...))
        assert round_trip(kind, field) == field
        assert round_trip(outer, outer(field=field)).field == field


@pytest.mark.parametrize("term", [timedelta(365), timedelta(-800, 5, 7), timedelta(999_999_999)])
def test_a_long_duration_of_pydantic_reaches_a_dataclass(term: timedelta) -> None:
    model = pydantic.create_model("Plan", field=(timedelta, ...))
    kind, plan = in_dataclass(timedelta, term)
    assert round_trip(kind, model(field=term)) == plan


@pytest.mark.parametrize(("key", "text"), [(1, "1"), (ID, str(ID))])
def test_keys_that_are_the_same_in_json_are_refused_in_every_library(key: Any, text: str) -> None:
    _dataclass, *libraries = records(dict[type(key) | str, int])
    for writer in (*libraries, *records(Any)):
        assert round_trip(Any, writer(field={key: 5, "a": 7})) == {"field": {text: 5, "a": 7}}
        record = writer(field={key: 5, text: 7})
        for value in (record, [record], {"outer": record}):
            with pytest.raises((ValueError, TypeError), match="field: .*key"):
                encode(value)


T, U = TypeVar("T"), TypeVar("U")


@dataclass
class Page(Generic[T]):
    items: list[T]
    next: "Page[T] | None" = None


@dataclass
class Labelled(Page[list[U]], Generic[U, T]):
    label: T | None = None


@dataclass
class Addresses(Page[Address]):
    pass


class Envelope(typing.TypedDict, Generic[T]):
    content: T


@pytest.mark.parametrize(
    ("kind", "value", "misfit"),
    [
        (Page[Address], Page([Address("Oslo")], Page([Address("Rome")])), {"items": [], "next": {"items": [1]}}),
        (Addresses, Addresses([Address("Oslo")]), {"items": [1]}),
        (Labelled[Colour, date], Labelled([[Colour.RED]], label=date(2026, 3, 1)), {"items": [["2026-03-01"]]}),
        (Envelope[Address], {"content": Address("Oslo")}, {"content": 1}),
        (tuple[Page[int], Page[bytes]], (Page([1]), Page([b"\xff"])), [{"items": [1]}, {"items": [1]}]),
    ],
)
def test_a_generic_class_is_read_and_described_with_its_arguments(kind: Any, value: Any, misfit: Any) -> None:
    assert round_trip(kind, value) == value
    with pytest.raises(ValueError):
        round_trip(kind, misfit)

    schema = jsonschema.Draft202012Validator(of_payload(kind, is_read=True))
    assert schema.is_valid(json.loads(encode(value)[0])) and not schema.is_valid(misfit)


def test_a_generic_class_keeps_digits_and_bytes() -> None:
    assert decoder(Page[Decimal])(b'{"items":[1.000000000000000001]}', None) == Page([Decimal("1.000000000000000001")])
    assert decoder(Page[bytes])(b'{"items":["SKU12345"]}', "utf8") == Page([b"SKU12345"])
