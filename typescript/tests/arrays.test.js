// Arrays between clients. tests/values has them in every place, with the other SDKs.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { open as openCall, retained, serve } from 'sinew';
import { NdArray, readArrays } from 'sinew/arrays';
import { bucket, transaction } from 'sinew/store';
import { WebSocket } from 'ws';
import { fromBytes, toBytes } from '../dist/arrays/dtypes.js';
import { all, Node, open, take, until } from './nodes.js';

const node = await new Node().start();

const MASK = new NdArray(Float32Array.of(1, -Infinity), [2, 1]);
const SMALL = new NdArray(Int16Array.of(1, -2));

/** It takes several frames. */
const LARGE = new NdArray(Int32Array.from({ length: 50_000 }, (_, index) => index));

/** A WebSocket that clears a feature in the first message with that kind of control frame. */
function without(bit, kind, offsetOf) {
  let isCleared;
  const clear = (bytes) => {
    const at = isCleared ? -1 : offsetOf(bytes);
    if (at >= 0) bytes[at + (bit >> 3)] &= ~(1 << (bit & 7));
    isCleared ||= at >= 0;
  };

  return class extends WebSocket {
    constructor(...args) {
      super(...args);
      if (kind === 'Welcome') this.on('message', clear);
    }

    send(bytes) {
      if (kind === 'Hello') clear(bytes);
      super.send(bytes);
    }
  };
}

async function echoes(t, name, options) {
  const provider = open(t, node, options);
  await serve(provider, name, (request) => readArrays(request, 'any'));
  await serve(provider, `${name}.items`, async function* (request) {
    for await (const item of request.items) yield readArrays(item, 'any');
  });
}

test('arguments, results and items keep their type, and a plain call gets lists', async (t) => {
  await echoes(t, 'echo');
  const client = open(t, node);

  for (const array of [MASK, LARGE]) {
    assert.deepEqual(readArrays(await client.call('echo', array, { raw: true }), 'any'), array);
    assert.deepEqual(await client.call('echo', array), array.toJSON());

    const call = openCall(client, 'echo.items');
    await call.send(array);
    await call.finish();
    assert.deepEqual(readArrays((await all(call))[0], 'any'), array);
  }

  const [answer] = await all(client.gather('echo', MASK));
  assert.deepEqual(readArrays(answer.result, 'any'), MASK);
  await assert.rejects(client.call('echo', [[1], []]), { appCode: 400 });
});

test('messages, views and keys have arrays, which can be passed on', async (t) => {
  const client = open(t, node);
  const messages = client.subscribe('mask');
  await client.publish('mask', { mask: MASK }, { retain: true, headers: { unit: 'm' } });
  const [message] = await take(messages, 1);
  assert.deepEqual(message.headers, { unit: 'm' });

  const view = retained(client, 'mask');
  await until(() => view.get().has('mask'));
  await bucket(client, 'masks').put('last', message);
  for (const body of [message, view.get().get('mask'), await bucket(client, 'masks').get('last')]) {
    assert.deepEqual(readArrays(body, { mask: 'any' }), { mask: MASK });
  }
});

test('a client that has not asked for arrays gets lists, also of several frames', async (t) => {
  await echoes(t, 'listed');
  const client = open(t, node, { WebSocket: without(37, 'Hello', (bytes) => bytes.length - 8) });

  const results = [await client.call('listed', LARGE, { raw: true })];
  results.push(...(await all(client.exchange('listed.items', [LARGE]))));
  for (const result of results) assert.deepEqual([result.mark, result.value()], [0, LARGE.toJSON()]);
  assert.equal(results.length, 2);
  await assert.rejects(client.call('listed', MASK));
});

test('a node of release 0.2.0 gets lists, also of what was queued before it has answered', async (t) => {
  // The features follow the head of the frame, the variant, the version, the session and the node.
  const old = () => ({ WebSocket: without(56, 'Welcome', (bytes) => (bytes[5] === 1 ? 5 + 4 + 2 + 8 + 32 : -1)) });
  const reader = open(t, node);
  const messages = reader.subscribe('old');
  await serve(reader, 'old.kind', (request) => readArrays(request, 'any').dtype);
  await serve(reader, 'old.item', async (request) => readArrays((await all(request.items))[0], 'any').dtype);
  await serve(open(t, node, old()), 'old.result', () => SMALL);

  const client = open(t, node, old());
  const [argument, item] = await Promise.all([
    client.call('old.kind', SMALL),
    client.upload('old.item', [SMALL]),
    client.publish('old', { bytes: Uint8Array.of(1), SMALL }, { headers: { unit: 'm' } }),
    bucket(client, 'old').put('key', SMALL),
    transaction(client).put('old', 'both', SMALL).commit(),
  ]);
  assert.deepEqual([argument, item], ['float64', 'float64']);

  const [message] = await take(messages, 1);
  assert.deepEqual(
    [message.mark, message.headers, message.value()],
    [4, { unit: 'm' }, { bytes: 'AQ==', SMALL: [1, -2] }],
  );
  const keys = await Promise.all(['key', 'both'].map((key) => bucket(reader, 'old').get(key)));
  for (const body of [...keys, await reader.call('old.result', 0, { raw: true })]) {
    assert.deepEqual([body.mark, body.text], [0, '[1,-2]']);
  }

  for (const send of [
    client.call('old.kind', MASK),
    client.publish('old', MASK),
    bucket(client, 'old').put('k', MASK),
  ]) {
    await assert.rejects(send, { code: 'invalid-argument', executed: 'no' });
  }
});

test('a listing fails instead of leaving out a value that JSON cannot hold', async (t) => {
  const full = bucket(open(t, node), 'listed');
  await full.put('mask', MASK);
  await full.put('small', SMALL);

  const lists = without(37, 'Hello', (bytes) => bytes.length - 8);
  const plain = bucket(open(t, node, { WebSocket: lists, onWarning() {} }), 'listed');
  assert.deepEqual(await plain.keys(), ['mask', 'small']);
  await assert.rejects(plain.entries(), /infinity/);
  await assert.rejects(plain.history('mask'), /infinity/);
  assert.equal((await plain.entries('small')).length, 1);
});

test('a view says that it lacks a value that JSON cannot hold, until the key changes', async (t) => {
  const full = bucket(open(t, node), 'viewed');

  // The second page has the gap.
  for (const key of ['a', 'b', 'c']) await full.put(key, 'x'.repeat(200_000));
  await full.put('mask', MASK);

  const lists = without(37, 'Hello', (bytes) => bytes.length - 8);
  const view = bucket(open(t, node, { WebSocket: lists, onWarning() {} }), 'viewed').view();
  const lacks = (key) => until(() => view.get().error?.message.includes(`key ${key}:`));
  const shown = () => [view.get().state, [...view.get().keys()].sort()];
  await lacks('mask');
  assert.deepEqual(shown(), ['stale', ['a', 'b', 'c']]);
  assert.match(view.get().error.message, /infinity/);

  await full.put('mask', SMALL);
  await until(() => view.get().state === 'live');
  assert.deepEqual([view.get().get('mask').value(), view.get().error], [[1, -2], undefined]);

  await full.put('a', MASK);
  await lacks('a');
  assert.deepEqual(shown(), ['stale', ['b', 'c', 'mask']]);

  await full.delete('a');
  await until(() => view.get().state === 'live');
});

test('a sender may change its array at once, and the receiver uses it without a copy', async (t) => {
  const [caller, provider] = [open(t, node), open(t, node)];
  let argument;
  await serve(provider, 'copies.array', (request) => void (argument = [readArrays(request, 'any'), request.bytes]));

  for (const [Data, dtype] of [
    [Float64Array, 'float64'],
    [Uint8Array, 'bool'],
  ]) {
    const array = new NdArray(new Data(1 << 20).fill(1), undefined, dtype);
    const calling = caller.call('copies.array', array);
    array.data.fill(0);
    await calling;

    const [{ data }, payload] = argument;
    assert.equal(data.buffer, payload.buffer);
    assert.deepEqual([data.length, data.includes(0)], [1 << 20, false]);
  }
});

test('any byte but 0 is true', () => {
  for (let at = 0; at < 7; at++) {
    const expected = Uint8Array.from({ length: 7 }, (_, index) => +(index === at));
    const given = expected.map((byte) => byte * 128);
    assert.deepEqual([toBytes(given, 'bool'), fromBytes(given, 'bool')], [expected, expected]);
  }
});
