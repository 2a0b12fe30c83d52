"""Describes a type as a JSON Schema of 2020-12. It follows what `_convert` reads and `_plain` writes."""

from __future__ import annotations

import collections.abc
import dataclasses
import datetime
import decimal
import enum
import functools
import itertools
import re
import sys
import types
import typing
import uuid
from typing import Annotated, Any, Literal, NotRequired, Required, TypeAlias, get_args, get_origin

from . import _libraries, _scalars
from ._kinds import UNIONS, hints_of, is_array, is_text, members
from ._plain import all_plain

Schema: TypeAlias = dict[str, Any]

_TYPES = {str: "string", int: "integer", float: "number", bool: "boolean", types.NoneType: "null"}
_FORMATS = {
    datetime.datetime: "date-time",
    datetime.date: "date",
    datetime.time: "time",
    datetime.timedelta: "duration",
    uuid.UUID: "uuid",
}
_LISTS = (list, tuple, set, frozenset, collections.abc.Sequence)


def of_payload(kind: Any, *, is_read: bool) -> Schema | None:
    """The schema of a whole argument, result or item. `None` if it may be raw bytes, or anything.

    A field with a default may be missing where the type `is_read`, but is always written.
    """
    if any(member in (bytes, bytearray) for member in members(kind)):
        return None

    describer = _Describer(is_read)
    schema = describer.describe(kind)
    if is_text(kind) and "enum" not in schema:
        schema["contentMediaType"] = "text/plain"
    if describer.definitions:
        schema = {**schema, "$defs": describer.definitions}
    return schema or None


class _Describer:
    def __init__(self, is_read: bool) -> None:
        self.definitions: dict[str, Schema] = {}
        self._is_read = is_read
        self._names: dict[Any, str] = {}

    def describe(self, kind: Any) -> Schema:
        """A type that has no known form in JSON allows anything."""
        kind = types.NoneType if kind is None else kind
        origin, arguments = get_origin(kind) or kind, get_args(kind)
        if isinstance(kind, type) and kind in _TYPES:
            return {"type": _TYPES[kind]}
        if library := _libraries.owner(kind):
            return self._from_library(library, kind)
        if is_array(kind):
            return _array()
        if origin in (Annotated, Required, NotRequired):
            return self.describe(arguments[0])
        if origin in UNIONS:
            return {"anyOf": [self.describe(choice) for choice in arguments]}
        if origin is Literal:
            return {"enum": [all_plain(choice) for choice in arguments]}
        if not isinstance(kind, type) and hasattr(kind, "__supertype__"):
            return self.describe(kind.__supertype__)
        if not isinstance(kind, type) and hasattr(kind, "__value__"):
            return self._reference(kind, lambda: self.describe(kind.__value__))
        if dataclasses.is_dataclass(origin) or typing.is_typeddict(origin):
            return self._reference(kind, lambda: self._record(kind))
        if isinstance(origin, type) and issubclass(origin, tuple) and hasattr(origin, "_fields"):
            return self._reference(kind, lambda: self._named_tuple(kind))
        return self._collection(origin, arguments) or _scalar(kind, self._is_read)

    def _reference(self, kind: Any, define: collections.abc.Callable[[], Schema]) -> Schema:
        """A named type is defined once, so that it may contain itself."""
        if kind not in self._names:
            plain = re.sub(r"\W", "_", _name_of(kind), flags=re.ASCII)
            name = next(name for suffix in _suffixes() if (name := plain + suffix) not in self.definitions)
            self._names[kind] = name
            self.definitions[name] = {}
            self.definitions[name] = define()
        return {"$ref": f"#/$defs/{self._names[kind]}"}

    def _fields(self, kind: Any) -> list[tuple[str, Schema, bool]]:
        """Each field's name and schema, and whether it is required."""
        hints = hints_of(kind, include_extras=True)
        kind = get_origin(kind) or kind
        if typing.is_typeddict(kind):
            return [(name, self.describe(hint), name in kind.__required_keys__) for name, hint in hints.items()]

        if issubclass(kind, tuple):
            needed = {name: name not in kind._field_defaults for name in kind._fields}
        else:
            fields = [field for field in dataclasses.fields(kind) if field.init or not self._is_read]
            needed = {field.name: field.default is field.default_factory is dataclasses.MISSING for field in fields}
        return [(name, self.describe(hints.get(name, Any)), needed[name] or not self._is_read) for name in needed]

    def _record(self, kind: Any) -> Schema:
        fields = self._fields(kind)
        return {
            "type": "object",
            "properties": {name: schema for name, schema, _ in fields},
            "required": [name for name, _, is_required in fields if is_required],
        }

    def _named_tuple(self, kind: Any) -> Schema:
        fields = self._fields(kind)
        return _tuple([schema for _, schema, _ in fields], sum(is_required for _, _, is_required in fields))

    def _collection(self, origin: Any, arguments: tuple[Any, ...]) -> Schema | None:
        if origin in (dict, collections.abc.Mapping):
            return {"type": "object", "additionalProperties": self.describe(arguments[1] if arguments else Any)}
        if origin is tuple and arguments and arguments[-1] is not ...:
            return _tuple([self.describe(argument) for argument in arguments], len(arguments))
        if origin in _LISTS:
            return {"type": "array", "items": self.describe(arguments[0] if arguments else Any)}
        return None

    def _from_library(self, library: str, kind: Any) -> Schema:
        """The library's definitions get a suffix if one of their names stands for something else here."""
        for suffix in _suffixes():
            template = f"#/$defs/{{name}}{suffix}"
            if library == "msgspec":
                describe = sys.modules["msgspec"].json.schema_components
                [schema], named = describe([kind], ref_template=template, schema_hook=_array_for_msgspec)
            else:
                mode = "validation" if self._is_read else "serialization"
                adapter = sys.modules["pydantic"].TypeAdapter(tuple[kind])
                whole = adapter.json_schema(
                    mode=mode,
                    ref_template=template.replace("{name}", "{model}"),
                    schema_generator=_pydantic_generator(),
                )
                [schema], named = whole["prefixItems"], whole.get("$defs", {})

            named = {name + suffix: definition for name, definition in named.items()}
            if all(self.definitions.get(name, definition) == definition for name, definition in named.items()):
                break
        self.definitions |= named
        return dict(schema)


def _name_of(kind: Any) -> str:
    """`Page[Item]` is Page_Item."""
    return "_".join(
        [getattr(kind, "__name__", "Union" if get_args(kind) else str(kind)), *map(_name_of, get_args(kind))]
    )


@functools.cache
def _pydantic_generator() -> Any:
    """A `Json` field is sent as a string, which pydantic expects only when it reads."""
    base: Any = sys.modules["pydantic.json_schema"].GenerateJsonSchema

    class Generator(base):  # type: ignore[misc]
        def json_schema(self, schema: Any) -> Any:
            inner = super().json_schema(schema)
            if self.mode == "validation":
                return inner
            return {"type": "string", "contentMediaType": "application/json", "contentSchema": inner}

        def is_instance_schema(self, schema: Any) -> Any:
            return _array() if is_array(schema["cls"]) else super().is_instance_schema(schema)

    return Generator


def _array() -> Schema:
    """The lists that a reader without arrays gets. A type does not say how deeply they are nested."""
    return {"type": "array", "items": {}}


def _array_for_msgspec(kind: Any) -> Schema:
    if not is_array(kind):
        raise NotImplementedError
    return _array()


def _suffixes() -> collections.abc.Iterator[str]:
    return itertools.chain([""], map(str, itertools.count(2)))


def _tuple(items: list[Schema], required: int) -> Schema:
    return {"type": "array", **({"prefixItems": items} if items else {}), "minItems": required, "maxItems": len(items)}


def _scalar(kind: Any, is_read: bool) -> Schema:
    if not isinstance(kind, type):
        return {}
    if issubclass(kind, enum.Flag):
        return {"type": "integer"}
    if issubclass(kind, enum.Enum):
        return {"enum": [all_plain(member.value) for member in kind]}
    if kind in _FORMATS:
        return {"type": "string", "format": _FORMATS[kind]}
    if kind in (bytes, bytearray):
        return {"type": "string", "contentEncoding": "base64"}
    if kind is decimal.Decimal:
        return {"type": ["string", "number"] if is_read else "string"}
    return {"type": "string"} if is_text(kind) or _scalars.reader(kind) else {}
