// The arrays of `sinew/arrays` and their payloads, without a node.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AppError } from 'sinew';
import { NdArray, readArrays } from 'sinew/arrays';
import { fromHalf, toHalf } from '../dist/arrays/dtypes.js';
import { Body, encodeHeaders, pack } from '../dist/payload.js';
import { random, range } from './nodes.js';

const hex = (bytes) => Buffer.from(bytes).toString('hex');
const arrived = ([bytes, mark]) => new Body(new Uint8Array(bytes), encodeHeaders(undefined, mark, 100));
const received = (value) => arrived(pack(value));

// Rust writes the same payloads.
const ALONE =
  '93534e57010000000a000000222461727261792e302242000000000000007b222461727261792e30223a7b226474797065223a22463332222c227368617065223a5b322c325d2c22646174615f6f666673657473223a5b302c31365d7d7d20200000803f000020c0cdcccc3d00000000';
const FIELDS =
  '93534e57010400003e0000007b22706e67223a224151493d222c22696473223a222461727261792e30222c227365656e223a5b222461727261792e31222c222461727261792e32225d7dbe000000000000007b222461727261792e30223a7b226474797065223a22493634222c227368617065223a5b325d2c22646174615f6f666673657473223a5b302c31365d7d2c222461727261792e31223a7b226474797065223a22424f4f4c222c227368617065223a5b335d2c22646174615f6f666673657473223a5b31362c31395d7d2c222461727261792e32223a7b226474797065223a225538222c227368617065223a5b322c305d2c22646174615f6f666673657473223a5b31392c31395d7d7d2020ffffffffffffffff0000000000000040010001';
const FIELDS_VALUE = {
  png: Uint8Array.of(1, 2),
  ids: new NdArray(BigInt64Array.of(-1n, 2n ** 62n)),
  seen: [new NdArray(Uint8Array.of(1, 0, 7), [3], 'bool'), new NdArray(new Uint8Array(), [2, 0])],
};

test('payloads have the specified bytes, and the specified JSON', () => {
  const alone = new NdArray(Float32Array.of(1, -2.5, 0.1, 0), [2, 2]);
  assert.deepEqual([hex(pack(alone)[0]), hex(pack(FIELDS_VALUE)[0])], [ALONE, FIELDS]);
  assert.equal(received(alone).text, '[[1.0,-2.5],[0.10000000149011612,0.0]]');

  const body = received(FIELDS_VALUE);
  assert.equal(body.text, '{"png":"AQI=","ids":[-1,4611686018427387904],"seen":[[true,false,true],[[],[]]]}');
  assert.deepEqual(body.value(), body.json());
  assert.deepEqual([body.rawHeaders, Buffer.from(body.payload).toString()], [[], body.text]);
  assert.equal(hex(pack(body)[0]), FIELDS);
});

test('a bare typed array stays bytes, and the details of an error have lists', () => {
  assert.deepEqual(received(Float32Array.of(1)).value(), Uint8Array.of(0, 0, 128, 63));
  assert.equal(new AppError(1, { at: new NdArray(Int8Array.of(-1)) }).text, '{"at":[-1]}');
});

test('every type and shape comes back, also beside texts that look like placeholders', () => {
  const next = random(1);
  const dtypes = 'bool uint8 int8 uint16 int16 uint32 int32 uint64 int64 float16 float32 float64'.split(' ');
  const texts = ['', 'x', '$array.0', '"$array.1', '$array.', 'ü'];

  for (const round of range(600)) {
    const dtype = dtypes[round % dtypes.length];
    const shape = range(next(4)).map(() => next(4));
    const elements = range(shape.reduce((count, length) => count * length, 1)).map(() => next(100));
    const { data } = NdArray.from(dtype === 'bool' ? elements.map((each) => each < 50) : elements, dtype);
    const array = new NdArray(data, shape, dtype);

    const value = { [texts[next(6)]]: texts[next(6)], pair: [array, array], other: array };
    const body = received(value);
    assert.deepEqual(readArrays(body, { pair: ['any'] }), { ...value, other: array.toJSON() });
    assert.deepEqual([body.value(), body.json()], Array(2).fill(JSON.parse(JSON.stringify(value))));
  }
});

test('only JSON fails on infinity', () => {
  const body = received(new NdArray(Float32Array.of(1.5, -Infinity, NaN), [3], 'float16'));
  assert.deepEqual(readArrays(body, 'float16').data, Float32Array.of(1.5, -Infinity, NaN));
  assert.deepEqual(body.value(), [1.5, -Infinity, NaN]);
  assert.throws(() => body.json(), /-Infinity, which has no form in JSON/);
});

test('a float16 keeps its bits, and other numbers go to the nearest one', () => {
  for (const bits of range(0x7c00)) {
    assert.equal(toHalf(-fromHalf(bits)), bits | 0x8000);
    if (bits < 0x7bff) assert.equal(toHalf((fromHalf(bits) + fromHalf(bits + 1)) / 2), bits + (bits & 1));
  }
  assert.deepEqual([1, 65_519, 65_520, 2 ** -24].map(toHalf), [0x3c00, 0x7bff, 0x7c00, 1]);
});

test('a reader takes lists and other types, unless it would change a value', () => {
  const read = (value, places) => readArrays(received(value), places);
  const matrix = new NdArray(Int16Array.of(1, 2), [2, 1]);
  assert.deepEqual(read([[1], [2]], 'int16'), matrix);
  assert.deepEqual(read([new NdArray(Uint8Array.of(1)), [2]], 'int16'), matrix);
  assert.deepEqual(read(new NdArray(Float64Array.of(1, 2), [2, 1]), 'int16'), matrix);
  assert.deepEqual(read(matrix, ['int16'])[1].data, Int16Array.of(2));
  assert.deepEqual(read([2n ** 64n - 1n, 1], 'any').data, BigUint64Array.of(2n ** 64n - 1n, 1n));
  assert.deepEqual(read([1152921504606847000n], 'int64').data, BigInt64Array.of(1152921504606847000n));
  assert.deepEqual(read({ a: [[1], [2]], b: null }, { '*': 'int16' }), { a: matrix, b: null });

  const refused = { uint8: [256], int8: [1.5], uint64: [-1], int64: [0.5], bool: [1], float16: [1e5], float32: ['1'] };
  for (const [dtype, list] of [...Object.entries(refused), ['any', [[1], []]], ['any', [1, [2]]], ['any', {}]]) {
    assert.throws(() => read({ a: [list] }, { a: [dtype] }), { code: 'invalid-argument', message: /a: 0: / }, dtype);
  }
  assert.throws(() => read(null, 'any'), /does not fit/);
  assert.throws(() => readArrays([1], 'any'), /raw: true/);
  assert.throws(() => new NdArray(new Int8Array(3), [2, 2]), /shape/);
  assert.throws(() => new NdArray(new Int8Array(1), [1], 'float32'), /Int8Array/);
});

test('a damaged payload is refused, or still has arrays that fit', () => {
  const whole = Buffer.from(FIELDS, 'hex');
  const read = (bytes) => readArrays(arrived([bytes, 7]), { ids: 'any' });
  for (const length of range(whole.length)) assert.throws(() => read(whole.subarray(0, length)), /with arrays/);
  assert.throws(() => read(Buffer.concat([whole, Buffer.of(0)])), /does not fit its data/);

  const next = random(2);
  for (let round = 0; round < 2000; round++) {
    const damaged = Buffer.from(whole);
    damaged[next(whole.length)] = next(2) ? next(256) : 48 + next(10);
    try {
      read(damaged);
    } catch (error) {
      assert.equal(error.code, 'invalid-argument');
    }
  }
});

test('an empty array cannot fill the memory with lists', () => {
  const body = received(new NdArray(new Uint8Array(), [4e9, 0]));
  assert.deepEqual(readArrays(body, 'any').shape, [4e9, 0]);
  for (const read of [() => body.value(), () => body.text]) assert.throws(read, /more than 8388608 lists/);
});
