"""NumPy's arrays inside values. NumPy is not imported here: whoever has an array, or names one, has done so."""

from __future__ import annotations

import functools
import itertools
import math
import os
import re
import reprlib
import struct
import sys
from collections.abc import Callable
from typing import Any, TypeVar, get_args

from . import _json
from ._kinds import members
from ._marks import Mark
from ._native import Arrays

# By the name in a payload: the type's code in NumPy, and in `struct`.
_TYPES = {
    "BOOL": ("b1", "?"),
    "U8": ("u1", "B"),
    "I8": ("i1", "b"),
    "U16": ("u2", "H"),
    "I16": ("i2", "h"),
    "U32": ("u4", "I"),
    "I32": ("i4", "i"),
    "U64": ("u8", "Q"),
    "I64": ("i8", "q"),
    "F16": ("f2", "e"),
    "F32": ("f4", "f"),
    "F64": ("f8", "d"),
}
_NAMES = {code: name for name, (code, _) in _TYPES.items()}
_MAX_DIMENSIONS = 32

# Stands for an array until the JSON is complete. No payload contains it, so no value can.
_STAND_IN = os.urandom(16).hex()
_STAND_INS = re.compile(rb'"%b(\d+)"(:?)' % _STAND_IN.encode())


def is_ndarray(value: Any) -> bool:
    return type(value) is getattr(sys.modules.get("numpy"), "ndarray", None)


def as_array(value: Any) -> Any:
    """The plain array of numbers or booleans that has exactly this value's content, or else `None`."""
    numpy = sys.modules.get("numpy")
    if numpy is None or not hasattr(value, "__dlpack__"):
        return None

    # Any other subclass means more than its numbers, as a masked array does.
    if type(value) not in (numpy.ndarray, numpy.memmap):
        if isinstance(value, numpy.ndarray):
            return None
        try:
            value = numpy.from_dlpack(value.detach().cpu() if hasattr(value, "detach") else value)
        except Exception:  # Each library refuses in its own way.
            return None
    return value if value.dtype.str[1:] in _NAMES and value.ndim <= _MAX_DIMENSIONS else None


class Packer:
    """Collects the arrays of one value while its JSON is written."""

    def __init__(self) -> None:
        self._arrays: list[Any] = []

    def stand_in(self, value: Any) -> str | None:
        """What to write in place of an array. `None` for any other value."""
        array = as_array(value)
        if array is None:
            return None
        self._arrays.append(array)
        return f"{_STAND_IN}{len(self._arrays) - 1}"

    def pack(self, json: bytes, form: Mark) -> Arrays | None:
        """`None` without arrays. A library may have asked for stand-ins in any order, and have dropped some."""
        if not self._arrays or _STAND_IN.encode() not in json:
            return None

        prefix = "$array."
        while prefix.encode() in json:
            prefix = f"$array{int.from_bytes(os.urandom(8))}."

        rows: list[tuple[str, tuple[int, ...], Any]] = []

        def placeholder(found: re.Match[bytes]) -> bytes:
            if found[2]:
                raise TypeError("cannot send an array as a key in JSON")
            array = self._arrays[int(found[1])]
            rows.append((_NAMES[array.dtype.str[1:]], array.shape, _data(array)))
            return f'"{prefix}{len(rows) - 1}"'.encode()

        json = _STAND_INS.sub(placeholder, json)
        if _STAND_IN.encode() in json:
            raise TypeError("cannot send an array that a serializer has written into a string")
        return Arrays.pack(json, form, prefix, rows)


def _data(array: Any) -> Any:
    """Its bytes in C order and little endian. Most arrays need no copy for that."""
    data = sys.modules["numpy"].ascontiguousarray(array, array.dtype.newbyteorder("<")).reshape(-1).view("u1")
    return data.astype(bool).view("u1") if array.dtype.kind == "b" else data


class Array:
    """An array in parsed JSON, whose reader has not yet asked for it as an array or as lists."""

    __slots__ = ("dtype", "to_lists", "to_numpy")

    def __init__(self, dtype: str, to_numpy: Callable[[], Any], to_lists: Callable[[], Any]) -> None:
        self.dtype, self.to_numpy, self.to_lists = dtype, to_numpy, to_lists

    def __repr__(self) -> str:
        return "an array"


class Unpacker:
    """Reads one payload with arrays."""

    def __init__(self, payload: Arrays) -> None:
        self._payload = payload
        json, prefix, self._rows = payload.parts()
        # JSON has no NaN, so the parser's hook for it is free to put the arrays in.
        self.json = re.sub(rb'"%b\d+"' % re.escape(prefix.encode()), b"NaN", json)

    def load(self, json: bytes, parse_float: Callable[[str], Any] | None = None) -> Any:
        """Parses its `json`, with an `Array` for each array."""
        arrays = [
            Array(_TYPES[row[0]][0], functools.partial(self._numpy, *row), functools.partial(self._lists, *row))
            for row in self._rows
        ]
        arrays.reverse()
        try:
            return _json.load(json, parse_float, lambda _: arrays.pop())
        except IndexError:
            raise ValueError("the JSON around the arrays has NaN or infinity") from None

    def _numpy(self, name: str, shape: list[int], start: int, end: int) -> Any:
        code, _ = _TYPES[name]
        flat = sys.modules["numpy"].frombuffer(self._payload.copy(start, end), "u1" if name == "BOOL" else f"<{code}")
        return flat.astype(code, copy=False).reshape(shape)

    @functools.cached_property
    def _count_of_lists(self) -> int:
        return sum(sum(itertools.accumulate(shape[:-1], int.__mul__)) for _, shape, _, _ in self._rows)

    def _lists(self, name: str, shape: list[int], start: int, end: int) -> Any:
        # A few bytes can describe billions of empty lists, and one list takes as much memory as a lot of JSON.
        if 8 * self._count_of_lists > self._payload.max_json():
            raise ValueError(f"the arrays would become {self._count_of_lists} lists: read them as arrays")

        items = list(struct.unpack(f"<{math.prod(shape)}{_TYPES[name][1]}", self._payload.copy(start, end)))
        for level in range(len(shape) - 1, 0, -1):
            size = shape[level]
            items = [items[row * size : (row + 1) * size] for row in range(math.prod(shape[:level]))]
        return items if shape else items[0]


def with_lists(tree: Any, once: Callable[[Any], Any] | None = None) -> Any:
    """Parsed JSON with lists for its arrays. `once` does the same for the parts, and may remember them."""
    if type(tree) is Array:
        return tree.to_lists()
    if type(tree) is list:
        return list(map(once or with_lists, tree))
    return dict(zip(tree, map(once or with_lists, tree.values()), strict=True)) if type(tree) is dict else tree


def read(kind: Any, value: Any) -> Any:
    """Builds an array of this type from an `Array`, or from parsed JSON. Raises ValueError."""
    array = value.to_numpy() if type(value) is Array else _from_lists(value)
    named = _element_types(kind)
    if not named or any(issubclass(array.dtype.type, one) or array.dtype.name == one.__name__ for one in named):
        return array

    for one in named:
        if (converted := _converted(array, one)) is not None:
            return converted
    wanted = " or ".join(one.__name__ for one in named)
    raise ValueError(f"expected an array of {wanted}, which cannot hold these values of {array.dtype}")


def _element_types(kind: Any) -> list[type]:
    """Those of `NDArray[float32]`, or of `ndarray[Any, dtype[float32]]`. Empty if it allows all."""
    arguments = get_args(kind)
    inner = arguments if len(arguments) < 2 else [one for dtype in members(arguments[1]) for one in get_args(dtype)]
    named = [getattr(one, "__origin__", one) for argument in inner for one in members(argument)]
    return [] if any(one is Any or isinstance(one, TypeVar) for one in named) else named


def _converted(array: Any, element: Any) -> Any:
    """Only a float may be rounded, as it is when it is read from JSON. `None` if the values do not fit."""
    numpy = sys.modules["numpy"]
    # Of a family such as `floating`, it takes the widest type.
    widest = (one for one in (numpy.int64, numpy.uint64, numpy.float64) if issubclass(one, element))
    element = next(widest, element)
    if not issubclass(element, (numpy.bool_, numpy.integer, numpy.floating)):
        return None

    dtype = numpy.dtype(element)
    if array.size and array.dtype.kind not in {"b": "b", "i": "iu", "u": "iu", "f": "iuf"}[dtype.kind]:
        return None

    with numpy.errstate(all="ignore"):
        converted = array.astype(dtype)
        if array.dtype.kind == "f":
            fits = not array.size or (numpy.isinf(converted) == numpy.isinf(array)).all()
        else:
            fits = not array.size or ((converted == array) & (converted.astype(array.dtype) == array)).all()
    return converted if fits else None


def _from_lists(value: Any) -> Any:
    shape: list[int] = []
    items = [value]
    while True:
        kinds = set(map(type, items))
        if Array in kinds:
            items = [item.to_lists() if type(item) is Array else item for item in items]
        elif kinds == {list} and len(set(map(len, items))) == 1 and len(shape) < _MAX_DIMENSIONS:
            shape.append(len(items[0]))
            items = list(itertools.chain.from_iterable(items))
        else:
            break

    if kinds != {bool} and not kinds <= {int, float}:
        raise ValueError(f"expected an array, or lists of numbers that have equal lengths, not {reprlib.repr(value)}")
    codes = ["b1"] if kinds == {bool} else ["i8", "u8"] if kinds == {int} else ["f8"]
    for code in codes:
        try:
            if code != "u8" or min(items) >= 0:
                return sys.modules["numpy"].array(items, code).reshape(shape)
        except OverflowError:
            continue
    raise ValueError(f"no array can hold the integers of {reprlib.repr(value)}")
