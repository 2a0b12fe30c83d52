"""Lets pydantic and msgspec convert their own types. Neither is imported here: whoever has such a type has done so."""

from __future__ import annotations

import decimal
import functools
import json
import sys
from collections.abc import Callable
from typing import Annotated, Any, Literal, NoReturn, TypeAlias, get_args, get_origin

from . import _aliases
from ._arrays import as_array
from ._leaves import leaves, path_of

# Bytes outside of a model are Base64, as in a dataclass.
_PYDANTIC_CONFIG = {"ser_json_bytes": "base64", "val_json_bytes": "base64"}
_MASK = "**********"
_MASK_BYTES = _MASK.encode()

Fallback: TypeAlias = Callable[[Any], Any]
"""Gives what a library writes in place of a value that it does not know, or raises TypeError."""


def refuse(value: Any) -> NoReturn:
    raise TypeError(f"cannot send a {type(value).__name__} as JSON")


def _array_as_lists(value: Any) -> Any:
    array = as_array(value)
    return refuse(value) if array is None else array.tolist()


def dumper(value: Any, fallback: Fallback = _array_as_lists) -> Callable[[], Any] | None:
    if hasattr(value, "model_dump"):
        return lambda: _dumped(type(value), functools.partial(value.model_dump, mode="json", by_alias=True), fallback)
    if hasattr(value, "__struct_fields__"):
        return lambda: sys.modules["msgspec"].to_builtins(value, enc_hook=fallback)

    # A secret would arrive as asterisks.
    kind: Any = type(value)
    if _is_pydantic(kind) and not hasattr(value, "get_secret_value"):
        dump = functools.partial(_adapter_of_class(kind).dump_python, (value,), mode="json", by_alias=True)
        return lambda: _dumped(kind, dump, fallback)[0]
    return None


def _dumped(kind: Any, dump: Callable[..., Any], fallback: Fallback) -> Any:
    """A model's own `model_dump`, or that of pydantic before 2.11, may take no fallback."""
    try:
        return _readable(kind, dump)
    except ValueError as problem:
        if "unknown type" not in str(problem):
            raise
    return _readable(kind, functools.partial(dump, fallback=fallback))


def _readable(kind: Any, dump: Callable[..., Any]) -> Any:
    """pydantic reads a `Json` field only as `round_trip` writes it, but that leaves out the computed fields."""
    return _merged(dump(), dump(round_trip=True)) if _has_json_field(kind) else dump()


def _merged(whole: Any, readable: Any) -> Any:
    if isinstance(whole, dict) and isinstance(readable, dict):
        return {key: _merged(item, readable[key]) if key in readable else item for key, item in whole.items()}
    if isinstance(whole, list) and isinstance(readable, list):
        return list(map(_merged, whole, readable))
    return readable


@functools.lru_cache(maxsize=1024)
def _has_json_field(kind: Any) -> bool:
    schema = getattr(kind, "__pydantic_core_schema__", None)
    return any(isinstance(name := part.get("type"), str) and name == "json" for part in leaves(schema, dict))


def as_json(value: Any, fallback: Fallback) -> bytes | None:
    """The JSON of a record, which still has the keys that its `dumper` would merge."""
    if hasattr(value, "__struct_fields__"):
        return bytes(sys.modules["msgspec"].json.encode(value, enc_hook=fallback))
    serializer = getattr(value, "__pydantic_serializer__", None)
    return bytes(serializer.to_json(value, fallback=fallback)) if serializer else None


@functools.lru_cache(maxsize=1024)
def writer(kind: Any) -> Callable[[Any, Fallback], bytes] | None:
    """Writes the JSON of a model or a struct in one step."""
    if hasattr(kind, "__struct_fields__"):
        encode: Callable[..., bytes] = sys.modules["msgspec"].json.encode
        return lambda value, fallback: encode(value, enc_hook=fallback)

    # A model's own `model_dump` decides what is sent.
    model = getattr(sys.modules.get("pydantic.main"), "BaseModel", None)
    is_model = model is not None and issubclass(kind, model) and kind.model_dump is model.model_dump
    if is_model and not _has_json_field(kind):
        return lambda value, fallback: value.__pydantic_serializer__.to_json(value, by_alias=True, fallback=fallback)
    return None


def reader(kind: Any) -> Callable[[bytes], Any] | None:
    """Reads the JSON of a model, a struct or a list of them in one step."""
    record = get_args(kind)[0] if get_origin(kind) is list and get_args(kind) else kind
    if hasattr(get_origin(record) or record, "__struct_fields__"):
        return functools.partial(_with_msgspec, sys.modules["msgspec"].json.Decoder(kind).decode)
    if not isinstance(record, type) or not hasattr(record, "model_validate_json") or _aliases.has_unread_names(kind):
        return None

    validate = kind.model_validate_json if record is kind else sys.modules["pydantic"].TypeAdapter(kind).validate_json
    return lambda payload: _unmasked(validate(payload), _MASK_BYTES in payload)


def owner(kind: Any) -> Literal["msgspec", "pydantic"] | None:
    """The library whose rules apply to a type."""
    origin = get_origin(kind) or kind
    notes = get_args(kind)[1:] if origin is Annotated else ()
    packages = {type(note).__module__.partition(".")[0] for note in notes}

    if "msgspec" in packages or hasattr(origin, "__struct_fields__"):
        return "msgspec"
    has_notes = "pydantic" in sys.modules and packages & {"pydantic", "annotated_types"}
    return "pydantic" if hasattr(origin, "model_validate_json") or _is_pydantic(origin) or has_notes else None


def converter(kind: Any) -> Callable[[Any], Any] | None:
    """Builds a `kind` from parsed JSON. pydantic gets JSON again, because strict models take dates only from there."""
    library = owner(kind)
    if library == "msgspec":
        return functools.partial(
            _with_msgspec, lambda value: sys.modules["msgspec"].convert(value, kind, str_keys=True)
        )
    if hasattr(get_origin(kind) or kind, "model_validate_json"):
        return _with_pydantic(kind, kind.model_validate_json, kind.model_validate)
    if library == "pydantic":
        adapter = _adapter(kind)
        return _with_pydantic(
            kind, lambda text: adapter.validate_json(f"[{text}]")[0], lambda value: adapter.validate_python((value,))[0]
        )
    return None


def _with_pydantic(
    kind: Any, from_json: Callable[[str], Any], from_python: Callable[[Any], Any]
) -> Callable[[Any], Any]:
    # Looked up on first use: a model may name one that is defined later.
    needs_renaming = functools.cache(lambda: _aliases.has_unread_names(kind))

    def convert(value: Any) -> Any:
        if needs_renaming():
            value = _aliases.renamed(kind, value)
        try:
            text = json.dumps(value, allow_nan=False, default=_decimal_text)
        except TypeError:  # It contains bytes or arrays that were read already.
            return _unmasked(from_python(value), _MASK in leaves(value, str))
        return _unmasked(from_json(text), _MASK in text)

    return convert


def _decimal_text(value: object) -> str:
    if not isinstance(value, decimal.Decimal):
        raise TypeError
    return str(value)


def refuse_masked(value: Any, payload: bytes) -> None:
    """Fails if pydantic has written a secret of the value as asterisks. A model may reveal one, or leave it out."""
    if _MASK_BYTES not in payload:
        return

    parts, tree = leaves(value, object), json.loads(payload)
    given = [part for part in parts if isinstance(part, str) and part == _MASK]
    written = [text for text in leaves(tree, str) if text == _MASK]
    if len(written) <= len(given) or not any(hasattr(part, "get_secret_value") for part in parts):
        return

    harmless = {path_of(value, text) for text in given}
    path = next((path for text in written if (path := path_of(tree, text)) not in harmless), "")
    raise ValueError(
        f"{path}pydantic would send this secret as asterisks: use a str, reveal it in a field_serializer, or exclude it"
    )


def _unmasked(value: Any, has_mask: bool) -> Any:
    if not has_mask:
        return value

    for leaf in leaves(value, object):
        if hasattr(leaf, "get_secret_value") and leaf.get_secret_value() in (_MASK, _MASK_BYTES):
            raise ValueError(
                f"{path_of(value, leaf)}pydantic has sent this secret as asterisks: "
                "use a str, or reveal it in a field_serializer"
            )
    return value


def _is_pydantic(kind: Any) -> bool:
    has_schema = hasattr(kind, "__get_pydantic_core_schema__") or hasattr(kind, "__pydantic_validator__")
    return has_schema and "pydantic" in sys.modules


def _adapter(kind: Any) -> Any:
    """For a tuple of one, because the adapter of a class takes no configuration."""
    return sys.modules["pydantic"].TypeAdapter(tuple[kind], config=_PYDANTIC_CONFIG)


_adapter_of_class = functools.lru_cache(maxsize=1024)(_adapter)


def _with_msgspec(read: Callable[[Any], Any], value: Any) -> Any:
    try:
        return read(value)
    except sys.modules["msgspec"].DecodeError as problem:
        raise ValueError(str(problem)) from None
