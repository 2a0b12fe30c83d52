"""Arrays in Python's own types and places. `tests/values` passes them between the languages."""

import dataclasses
import json
import pickle
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Annotated, Any

import jsonschema
import msgspec
import numpy
import pydantic
import pytest
from conftest import output
from numpy import ndarray
from numpy.typing import NDArray

import sinew
from sinew._codec import as_bytes, decoder, encode
from sinew._native import Arrays
from sinew._schema import of_payload

IMAGE = numpy.arange(6, dtype="float32").reshape(2, 3)
MASK = numpy.array([1.5, -numpy.inf], "float16")
DAY = date(2027, 1, 5)
DTYPES = "bool uint8 int8 uint16 int16 uint32 int32 uint64 int64 float16 float32 float64 longlong".split()


@dataclass
class Frame:
    pixels: ndarray
    png: bytes = b"\xff"
    notes: Any = None


class Model(pydantic.BaseModel, arbitrary_types_allowed=True):
    pixels: NDArray[numpy.float32]
    png: bytes = b"png"
    day: date = DAY
    notes: Any = None


class Struct(msgspec.Struct):
    pixels: NDArray[numpy.float32]
    png: bytes = b"\xff"
    notes: Any = None


@dataclass
class Either:
    content: list[float] | ndarray | Frame | Model | dict


def exact(value: Any) -> Any:
    """Unlike arrays, the result can be compared."""
    if isinstance(value, ndarray):
        return "array", value.dtype.name, value.shape, repr(value.tolist())
    if isinstance(value, list | tuple):
        return list(map(exact, value))
    if isinstance(value, dict):
        return {key: exact(item) for key, item in value.items()}
    if isinstance(value, Frame | Model | Struct | Either):
        return type(value), {name: exact(getattr(value, name)) for name in type(value).__annotations__}
    return repr(value)


def read(kind: Any, value: Any) -> Any:
    return decoder(kind)(*encode(value))


@pytest.mark.parametrize("dtype", DTYPES)
def test_an_array_keeps_its_type_and_shape_in_every_layout(dtype: str) -> None:
    cube = numpy.arange(24).reshape(2, 3, 4).astype(dtype)
    swapped = cube.astype(cube.dtype.newbyteorder(">"))
    repeated = numpy.broadcast_to(cube[0, 0, 1], (2, 2))
    for array in (cube, cube.T, cube[::-1, :, ::2], swapped, repeated, cube[:, :0], cube[:0], cube[1, 1, 1, ...]):
        for arrived in read(list[ndarray], [array, array]):
            assert exact(arrived) == exact(array)
            assert arrived.flags.writeable and arrived.flags.aligned and arrived.dtype.isnative
        assert repr(read(Any, array)) == repr(json.loads(as_bytes(*encode(array)))) == repr(array.tolist())


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (ndarray | None, MASK),
        (ndarray | bytes | str, MASK),
        (Frame, Frame(MASK)),
        (Model, Model(pixels=IMAGE)),
        (Struct, Struct(IMAGE)),
        (list[Model], [Model(pixels=IMAGE), Model(pixels=IMAGE.T)]),
        (dict[str, Model], {"a": Model(pixels=IMAGE)}),
        (dict[date, tuple[Struct, ndarray]], {DAY: (Struct(IMAGE), MASK)}),
        (tuple[str, ndarray, str], ("$array.0", MASK, '"$array.1"')),
        (tuple[Decimal, ndarray], (Decimal("12345678901234567.89"), MASK)),
        (NDArray[numpy.float64] | NDArray[numpy.float32], IMAGE),
        (Either, Either(MASK)),
        (Either, Either([1.5])),
        (Either, Either(Frame(MASK))),
        (Either, Either(Model(pixels=IMAGE))),
    ],
)
def test_an_array_arrives_inside_a_value(kind: Any, value: Any) -> None:
    assert exact(read(kind, value)) == exact(value)


@pytest.mark.parametrize("kind", [Frame, Model, Struct])
def test_only_a_field_that_names_an_array_gets_one(kind: Any) -> None:
    for writer in (Frame, Model, Struct):
        arrived = read(kind, writer(pixels=IMAGE, png=b"abcd", notes={"a": IMAGE}))
        assert exact(arrived) == exact(kind(pixels=IMAGE, png=b"abcd", notes={"a": IMAGE.tolist()}))
    assert read(kind | dict, {"notes": IMAGE}) == {"notes": IMAGE.tolist()}


@pytest.mark.parametrize(
    ("kind", "value", "expected"),
    [
        (Any, {"mask": MASK}, {"mask": [1.5, -numpy.inf]}),
        (list[list[float]], IMAGE, IMAGE.tolist()),
        (pydantic.RootModel[list[int]], numpy.arange(2), pydantic.RootModel[list[int]]([0, 1])),
        (float, numpy.array(0.5), 0.5),
        (str, numpy.arange(2), "[0,1]"),
        (bytes | None, numpy.arange(2), b"[0,1]"),
        (ndarray, [[1, 2]], numpy.array([[1, 2]])),
        (ndarray, [1, 0.5], numpy.array([1, 0.5])),
        (ndarray, [2**63 + 1, 1], numpy.array([2**63 + 1, 1], "uint64")),
        (ndarray, [True], numpy.array([True])),
        (ndarray | list[float], [1, 2], [1.0, 2.0]),
        (NDArray[numpy.uint8], [[], []], numpy.zeros((2, 0), "uint8")),
        (NDArray[numpy.uint8], numpy.array([255]), numpy.array([255], "uint8")),
        (NDArray[numpy.float32], [0.1], numpy.array([0.1], "float32")),
        (NDArray[numpy.floating[Any]], MASK, MASK),
        (NDArray[numpy.floating[Any]], [1], numpy.array([1.0])),
        (NDArray[Any], MASK, MASK),
        (tuple[ndarray, ndarray], numpy.eye(2), (numpy.array([1.0, 0]), numpy.array([0, 1.0]))),
    ],
)
def test_the_type_of_the_reader_decides(kind: Any, value: Any, expected: Any) -> None:
    assert exact(read(kind, value)) == exact(expected)


@pytest.mark.parametrize(
    ("kind", "value", "words"),
    [
        (Frame, {"pixels": [[1], [2, 3]]}, "^pixels: expected an array"),
        (Model, {"pixels": [["a"]]}, "^pixels: expected an array"),
        (Struct, {"pixels": numpy.array([1e300])}, "^pixels: expected an array of float32"),
        (ndarray, [True, 2], "expected an array"),
        (ndarray, [2**63, -1], "no array can hold"),
        (NDArray[numpy.uint8], numpy.array([-1], "int8"), "cannot hold"),
        (NDArray[numpy.int64], IMAGE, "cannot hold"),
        (NDArray[numpy.float64], [2**53 + 1], "cannot hold"),
        (dict[str, int], {"count": IMAGE}, "^count: expected int"),
        (Any, numpy.zeros((2**31, 0)), "would become 2147483648 lists"),
        (Any, {"rows": [IMAGE, object()]}, "^rows: 1: cannot send"),
        (Any, Model(pixels=IMAGE, notes=object()), "cannot send"),
    ],
)
def test_what_does_not_fit_is_refused(kind: Any, value: Any, words: str) -> None:
    with pytest.raises((ValueError, TypeError), match=words):
        read(kind, value)


def test_a_payload_that_is_cut_short_is_refused() -> None:
    payload, _ = encode(Frame(IMAGE))
    [whole] = payload.__getnewargs__()
    for size in range(len(whole)):
        with pytest.raises(ValueError):
            decoder(Frame)(Arrays(whole[:size]), "arrays")


class Tensor:
    """Has what PyTorch's and JAX's tensors have."""

    def __init__(self, array: ndarray) -> None:
        self.__dlpack__, self.__dlpack_device__, self.tolist = array.__dlpack__, array.__dlpack_device__, array.tolist


def test_a_tensor_is_an_array_and_other_things_with_tolist_stay_json() -> None:
    assert exact(read(Frame, Frame(Tensor(IMAGE)))) == exact(Frame(IMAGE))
    assert encode(Tensor(numpy.array([1], ">i4"))) == (b"[1]", None)
    assert encode(numpy.ma.array([1, 2], mask=[0, 1])) == (b"[1,null]", None)
    assert encode([numpy.array(["a"]), numpy.float32(0.5)]) == (b'[["a"],0.5]', None)
    with pytest.raises(TypeError, match="as a key"):
        encode({Tensor(IMAGE): 1})


def test_a_model_that_converts_its_own_arrays_keeps_doing_so() -> None:
    as_text = pydantic.PlainSerializer(lambda array: array.tobytes().hex())
    from_text = pydantic.BeforeValidator(lambda text: numpy.frombuffer(bytes.fromhex(text), "uint8"))

    class Own(pydantic.BaseModel, arbitrary_types_allowed=True, strict=True):
        pixels: Annotated[ndarray, as_text, from_text]
        day: date

    sent = Own(pixels="0102", day=DAY)
    assert encode(sent) == (b'{"pixels":"0102","day":"2027-01-05"}', None)
    assert read(Own, sent).pixels.tolist() == [1, 2]


@pytest.mark.parametrize("kind", [Frame, Model, Struct])
def test_lists_that_0_2_0_has_stored_are_read_as_lists_and_as_arrays(kind: Any) -> None:
    # What its `encode` gives for `IMAGE`, and for `Frame(IMAGE, b"abcd")`.
    alone = b"[[0.0,1.0,2.0],[3.0,4.0,5.0]]", None
    field = b'{"pixels":[[0.0,1.0,2.0],[3.0,4.0,5.0]],"png":"YWJjZA==","notes":null}', "base64"

    assert decoder(Any)(*alone) == decoder(list[list[float]])(*alone) == decoder(Any)(*field)["pixels"]
    assert decoder(Any)(*alone) == IMAGE.tolist()
    assert exact(decoder(ndarray)(*alone)) == exact(IMAGE.astype("float64"))
    assert exact(decoder(NDArray[numpy.float32])(*alone)) == exact(IMAGE)

    record = decoder(kind)(*field)
    assert (type(record.pixels), record.pixels.tolist(), record.png) == (ndarray, IMAGE.tolist(), b"abcd")


@pytest.mark.parametrize("is_read", [True, False])
@pytest.mark.parametrize("value", [IMAGE, Frame(IMAGE), Model(pixels=IMAGE), Struct(IMAGE)], ids=type)
def test_the_schema_describes_the_lists(value: Any, is_read: bool) -> None:
    schema = jsonschema.Draft202012Validator(of_payload(type(value), is_read=is_read))
    lists = read(Any, value)
    assert schema.is_valid(lists) and not schema.is_valid("a" if value is IMAGE else lists | {"pixels": "a"})


def test_arrays_pass_through_every_kind_of_call(sinew_client: sinew.blocking.Client) -> None:
    def double(frame: Frame) -> Frame:
        frame.pixels *= 2
        return frame

    def items(masks: Iterator[ndarray]) -> Iterator[ndarray]:
        yield from masks

    def batch(images: list[ndarray]) -> list[ndarray]:
        return numpy.stack(images)

    def relay(request: sinew.Request) -> sinew.Reply:
        return sinew_client.call("double", request.read(Frame), result=sinew.Reply)

    for handler in (double, items, relay):
        sinew_client.serve(handler.__name__, handler)
    sinew_client.serve("batch", batch, batch=4)

    large = numpy.arange(300_000, dtype="float32")
    assert numpy.array_equal(sinew_client.call("double", Frame(large), result=Frame).pixels, large * 2)
    assert exact(sinew_client.call("relay", Frame(MASK), result=Frame)) == exact(Frame(MASK * 2))
    assert exact(list(sinew_client.exchange("items", [MASK, IMAGE], result=ndarray))) == exact([MASK, IMAGE])
    assert exact(list(sinew_client.call_stream("items", MASK, result=ndarray))) == exact([MASK])
    assert exact(sinew_client.call("batch", MASK, result=ndarray)) == exact(MASK)


def test_arrays_are_stored_in_every_place(sinew_client: sinew.blocking.Client) -> None:
    bucket, queue, stream = sinew_client.bucket("masks"), sinew_client.queue("jobs"), sinew_client.stream("frames")
    stream.create()
    sinew_client.publish_durable("frames.a", MASK)
    with sinew_client.transaction() as transaction:
        transaction.publish("frames.b", MASK)
        transaction.put(bucket, "a", MASK)
        transaction.push(queue, MASK)
    queue.schedule("tick", MASK, every=1)
    sinew_client.publish("config.mask", MASK, retain=True)

    with sinew_client.retained("config.*") as view, queue.work() as jobs, jobs.next(60) as job:
        records = [stream.get(1), stream.get(2), bucket.get("a"), view["config.mask"], job]
    records += [pickle.loads(pickle.dumps(record)) for record in records[1:3]]
    for record in records:
        record.read(ndarray)[0] = 0
        assert exact(record.read(ndarray)) == exact(MASK) and "bytes with arrays" in repr(record)

    def run(mask: ndarray) -> None:
        ran.append(mask)

    ran: list[ndarray] = []
    queue.run(run, max_jobs=1)
    assert exact(ran) == exact([MASK])


def test_whoever_asks_for_the_bytes_gets_json(sinew_client: sinew.blocking.Client) -> None:
    value, expected = {"ids": numpy.arange(2), "png": b"\xff"}, b'{"ids":[0,1],"png":"/w=="}'

    def refuse() -> None:
        raise sinew.AppError(409, value)

    def body(request: sinew.Request) -> bytes:
        return request.body

    def relabel() -> sinew.Reply:
        return dataclasses.replace(sinew_client.call("make", result=sinew.Reply), headers={"a": "b"})

    for name, handler in {"make": lambda: value, "echo": lambda body: body, "body": body, "refuse": refuse}.items():
        sinew_client.serve(name, handler)
    sinew_client.serve("relabel", relabel)

    assert sinew_client.call("make") == sinew_client.call("make", result=sinew.Reply).body == expected
    assert sinew_client.call("echo", value) == sinew_client.call("body", value) == expected
    assert sinew_client.call("relabel", result=Any) == json.loads(expected)
    with pytest.raises(sinew.AppError, match="invalid argument"):
        sinew_client.call("echo", MASK)
    with pytest.raises(sinew.AppError) as refusal:
        sinew_client.call("refuse")
    assert refusal.value.body == expected

    with sinew_client.subscribe("a") as messages:
        sinew_client.publish("a", value)
        message = messages.next(60)
    assert (message.payload, message.text, message.json()) == (expected, expected.decode(), json.loads(expected))
    assert message.raw_headers == [("Sinew-Kind", b"base64")]

    sinew_client.bucket("keys").put("a", value)
    sinew_client.objects("files").put("a", value)
    sinew_client.queue("jobs").schedule("tick", value, every=3600)
    assert sinew_client.bucket("keys").get("a").value == sinew_client.objects("files").get("a") == expected
    assert sinew_client.queue("jobs").schedules()[0].payload == expected


def test_a_program_without_numpy_reads_lists(hub: sinew.blocking.Client, start: Any) -> None:
    hub.serve("mask", lambda: {"mask": MASK})
    script = "import sys, sinew\nwith sinew.blocking.connect() as client: print(client.call('mask', result=dict))"
    assert output(start("-c", f"{script}\nprint('numpy' in sys.modules)")) == "{'mask': [1.5, -inf]}\nFalse\n"
