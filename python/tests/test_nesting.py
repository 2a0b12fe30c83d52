"""Recursive types take steps in proportion to the value. Cycles and too deep values fail with their path."""

from __future__ import annotations

import enum
import json
import os
import random
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, Literal, NamedTuple, TypedDict
from uuid import UUID

import msgspec
import numpy
import pydantic
import pytest

from sinew._codec import decoder, encode

LIMIT = 200
SEED = os.environ.get("PROPTEST_RNG_SEED", "1")


class Colour(enum.Enum):
    RED = "red"


@dataclass
class Leaf:
    price: Decimal
    data: bytes = b""


@dataclass
class And:
    items: list[And | Or | Leaf]
    op: Literal["and"] = "and"


@dataclass
class Or:
    items: list[And | Or | Leaf]
    op: Literal["or"] = "or"


@dataclass
class Short:
    """Without a tag, each member reads all that lies below it."""

    items: list[Short | Long | Leaf]


@dataclass
class Long:
    items: list[Short | Long | Leaf]
    more: int = 0


@dataclass
class Mixed:
    """Its first rival contains itself without a union, and the others refuse or keep whole subtrees."""

    items: list[Colour | Decimal | Mixed | Straight | Leaf | dict[str, Any]]
    more: int = 0


@dataclass
class Straight:
    items: list[Straight]


class Row(TypedDict):
    items: list[Row | OtherRow | Leaf]
    id: UUID


class OtherRow(TypedDict):
    items: list[Row | OtherRow | Leaf]
    id: str


class Pair(NamedTuple):
    items: list[Pair | Triple | Leaf]


class Triple(NamedTuple):
    items: list[Pair | Triple | Leaf]
    more: int = 0


@dataclass
class Keyed:
    items: dict[int, Keyed | Leaf] | tuple[Keyed | Leaf, ...]


Make = Callable[[list[Any]], Any]
FAMILIES: dict[str, tuple[Any, list[Make]]] = {
    "tagged": (And | Or | Leaf, [And, Or]),
    "untagged": (Short | Long | Leaf, [Short, Long]),
    "mixed": (Mixed | Leaf, [Mixed]),
    "typed dicts": (Row | OtherRow | Leaf, [lambda items: Row(items=items, id=UUID(int=7))]),
    "named tuples": (Pair | Triple | Leaf, [Pair, Triple]),
    "collections": (Keyed | Leaf, [lambda items: Keyed(dict(enumerate(items))), lambda items: Keyed(tuple(items))]),
}
# A long number and bytes each make the reader go through the value once more.
LEAVES = [Leaf(Decimal(1)), Leaf(Decimal("1.2345678901234567890")), Leaf(Decimal(1), b"\xff")]


def steps(action: Callable[[], object], at_most: float = 1e6) -> int:
    """Counts the calls of functions. It stops an action that would never end."""
    count = 0

    def note(_frame: object, event: str, _argument: object) -> None:
        nonlocal count
        count += event in ("call", "c_call")
        if count > at_most:
            pytest.fail(f"more than {at_most} steps")

    earlier = sys.getprofile()
    sys.setprofile(note)
    try:
        action()
    finally:
        sys.setprofile(earlier)
    return count


def grown(dice: random.Random, makers: list[Make], depth: int, leaf: Any) -> Any:
    """A long branch with short ones at its sides."""
    value = leaf
    for _ in range(depth):
        items = [value, *(grown(dice, makers, dice.randrange(2), Leaf(Decimal(1))) for _ in range(dice.randrange(2)))]
        dice.shuffle(items)
        value = dice.choice(makers)(items)
    return value


def assert_proportional(make: Callable[[int], tuple[Callable[[], object], int]]) -> None:
    """`make` gives an action and its size for a depth. A square would take eight times the steps per byte."""
    (shallow, small), (deep, large) = make(10), make(80)
    steps(shallow)  # fills the caches of the types
    steps(deep, at_most=2 * steps(shallow) * large / small)


@pytest.mark.parametrize("leaf", LEAVES, ids=["plain", "digits", "bytes"])
@pytest.mark.parametrize("family", FAMILIES)
def test_a_recursive_union_arrives_in_steps_proportional_to_its_size(family: str, leaf: Leaf) -> None:
    (kind, makers), dice = FAMILIES[family], random.Random(f"{SEED} {family} {leaf}")

    def make(depth: int) -> tuple[Callable[[], object], int]:
        value = grown(dice, makers, depth, leaf)

        def round_trip() -> None:
            assert decoder(kind)(*encode(value)) == value

        return round_trip, len(json.dumps(value, default=_fields_of))

    assert_proportional(make)


@dataclass
class Scan:
    ranges: numpy.ndarray
    next: Sweep | Scan | dict | None = None


@dataclass
class Sweep(Scan):
    angle: int = 0


def test_a_recursive_union_with_arrays_takes_proportional_steps() -> None:
    def make(depth: int) -> tuple[Callable[[], object], int]:
        value = None
        for _ in range(depth):
            value = Scan(numpy.zeros(2), value)
        return lambda: decoder(Scan)(*encode(value)), depth

    assert_proportional(make)


def _fields_of(part: Any) -> Any:
    return vars(part) if hasattr(part, "__dataclass_fields__") else str(part)


@pytest.mark.parametrize("family", [family for family in FAMILIES if family != "mixed"])
def test_a_mismatch_at_the_bottom_is_found_in_proportional_steps(family: str) -> None:
    (kind, makers), dice = FAMILIES[family], random.Random(f"{SEED} {family}")

    def make(depth: int) -> tuple[Callable[[], object], int]:
        value = grown(dice, makers, depth, True)

        def round_trip() -> None:
            with pytest.raises(ValueError, match="items: "):
                decoder(kind)(*encode(value))

        return round_trip, len(json.dumps(value, default=_fields_of))

    assert_proportional(make)


@pytest.mark.parametrize("family", FAMILIES)
def test_what_cannot_be_sent_is_found_in_proportional_steps(family: str) -> None:
    (_, makers), dice = FAMILIES[family], random.Random(f"{SEED} {family}")

    def make(depth: int) -> tuple[Callable[[], object], int]:
        value = grown(dice, makers, depth, {"owner": object()})

        def send() -> None:
            with pytest.raises(TypeError, match="owner: cannot send"):
                encode(value)

        # The search ends at the fault, so only the branch that leads there is certain to count.
        return send, depth

    assert_proportional(make)


def test_the_error_comes_from_the_member_that_the_tag_names() -> None:
    with pytest.raises(ValueError, match="^items: expected list"):
        decoder(And | Or)(b'{"op":"or","items":3}', None)


@dataclass
class Folder:
    items: list[Folder | Archive]
    parent: Any = field(default=None, init=False, compare=False)

    def __post_init__(self) -> None:
        for item in self.items:
            item.parent = self


@dataclass
class Archive(Folder):
    level: int = 0


def test_a_member_that_loses_leaves_no_trace_in_the_result() -> None:
    root = decoder(Folder | Archive)(b'{"items":[{"items":[{"items":[]}]}]}', None)
    [child] = root.items
    assert child.parent is root and child.items[0].parent is child


@dataclass
class Tracked:
    id: str | UUID
    next: Tracked | Leaf | None = None


def test_a_deep_member_that_would_change_is_refused_with_its_path() -> None:
    with pytest.raises(ValueError, match="^next: next: the UUID in Tracked.id would arrive as str"):
        encode(Tracked("a", Tracked("b", Tracked(UUID(int=7)))))


@dataclass
class Link:
    next: Link | None = None


@dataclass
class Rival:
    next: Rival | Leaf | None = None


class Model(pydantic.BaseModel):
    next: Model | None = None


class UnionModel(pydantic.BaseModel):
    next: UnionModel | int | None = None


class Struct(msgspec.Struct):
    next: Struct | None = None


RECORDS = [dict, Link, Rival, Model, UnionModel, Struct]


def chain(kind: Any, depth: int) -> Any:
    value = None
    for _ in range(depth):
        value = kind(next=value)
    return value


def nested(depth: int) -> bytes:
    return b'{"next":' * depth + b"null" + b"}" * depth


@pytest.mark.parametrize("kind", RECORDS)
def test_the_deepest_value_arrives(kind: Any) -> None:
    assert encode(chain(kind, LIMIT))[0] == nested(LIMIT)
    for reader in (kind, kind | str, Any):
        assert encode(decoder(reader)(nested(LIMIT), None))[0] == nested(LIMIT)


@pytest.mark.parametrize("depth", [LIMIT + 1, 400, 3000])
@pytest.mark.parametrize("kind", RECORDS)
def test_a_deeper_value_fails_at_the_sender(kind: Any, depth: int) -> None:
    with pytest.raises(ValueError, match=r"^(next: ){10}\.\.\.: (next: ){10}the value is nested more than 200 levels"):
        encode(chain(kind, depth))


@pytest.mark.parametrize("kind", [Any, dict, dict | str, dict | bytes, Link | str, Rival | str, Model, Struct | str])
def test_json_that_is_too_deep_never_becomes_text(kind: Any) -> None:
    with pytest.raises(ValueError, match=r"^rows: 1: next: .* nested more than 200 levels"):
        decoder(kind)(b'{"a":"]\\"[","rows":[[],%b]}' % nested(100_000), None)


def test_the_limit_of_a_library_does_not_make_json_text() -> None:
    with pytest.raises(ValueError, match="^next: .* nested more than 200 levels"):
        decoder(Model | str)(nested(LIMIT + 50), None)


def test_a_deeper_value_that_0_2_0_has_stored_is_still_read() -> None:
    assert decoder(Any)(nested(400), None) == chain(dict, 400)


@pytest.mark.parametrize("kind", [Any, dict | str])
def test_only_a_syntax_error_makes_a_payload_text(kind: Any) -> None:
    with pytest.raises(ValueError, match="^ids: 1: the integer has 5000 digits"):
        decoder(kind)(b'{"ids":[1,%b]}' % (b"7" * 5000), None)
    for text in ("7" * 5000 + " bottles", "[" * 100_000, "{oops}"):
        assert decoder(kind)(text.encode(), None) == text


def test_brackets_in_strings_do_not_count() -> None:
    dice = random.Random(SEED)
    for _ in range(50):
        text = "".join(dice.choices('[{]}"\\,', k=dice.randrange(30)))
        value: Any = text
        for _ in range(LIMIT):
            value = dice.choice([[text, value], {text: value}])
        assert json.loads(encode(value)[0]) == value
        with pytest.raises(ValueError, match="nested more than"):
            encode([value])


@pytest.mark.parametrize("kind", RECORDS)
def test_a_cycle_fails_at_once_with_its_path(kind: Any) -> None:
    inner = kind(next=None)
    value = kind(next=inner)
    if kind is dict:
        inner["next"] = value
    else:
        inner.next = value

    def send() -> None:
        for sent, path in [
            (value, ""),
            ([value], "0: "),
            ({"outer": value}, "outer: "),
            ({UUID(int=7): value}, ".*7: "),
        ]:
            with pytest.raises(ValueError, match=f"^{path}next: next: the value contains itself"):
                encode(sent)

    steps(send)


def test_a_model_may_lead_back_through_a_field_that_it_does_not_send() -> None:
    class Part(pydantic.BaseModel):
        parent: Any = pydantic.Field(None, exclude=True)
        parts: list[Any] = []
        data: bytes = b"a"

    root = Part()
    root.parts.append(Part(parent=root))

    def send() -> None:
        assert encode(root) == (b'{"parts":[{"parts":[],"data":"a"}],"data":"a"}', "utf8")
        root.parts[0].data = b"\xff"
        with pytest.raises(ValueError, match="^parts: 0: data: pydantic writes bytes as UTF-8"):
            encode(root)

    steps(send)


@pytest.mark.skipif(sys.version_info < (3, 12), reason="needs the statement `type`")
def test_a_recursive_alias_takes_proportional_steps() -> None:
    names: dict[str, Any] = {}
    exec("type Tree = tuple[Tree, ...] | list[Tree] | dict[str, Tree] | int", names)
    read = decoder(names["Tree"])

    def make(depth: int) -> tuple[Callable[[], object], int]:
        return lambda: read(b"[" * depth + b"]" * depth, None), depth

    assert_proportional(make)
    assert encode(read(b"[" * LIMIT + b"]" * LIMIT, None))[0] == b"[" * LIMIT + b"]" * LIMIT
