// The TypeScript program of tests/values/test_values.py, which describes its procedures.

import { connect, serve } from 'sinew';
import { NdArray, readArrays } from 'sinew/arrays';
import { bucket, queue } from 'sinew/store';
import { WebSocket } from 'ws';
import { fromBytes, toBytes } from '../dist/arrays/dtypes.js';

const client = connect({ WebSocket, servers: process.argv[2] });
const messages = client.subscribe('message.typescript');

function withParts(value, change) {
  if (Array.isArray(value)) return value.map(change);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, change(item)]));
}

function make(described) {
  if (described?.$array) {
    const { $array: dtype, shape, data } = described;
    return new NdArray(fromBytes(Buffer.from(data, 'hex'), dtype), shape, dtype);
  }
  if (described?.$bytes !== undefined) return Buffer.from(described.$bytes, 'hex');
  return described?.$int === undefined ? withParts(described, make) : BigInt(described.$int);
}

function describe(value) {
  if (value instanceof NdArray) {
    const { dtype, shape, data } = value;
    return { $array: dtype, shape, data: Buffer.from(toBytes(data, dtype)).toString('hex') };
  }
  if (value instanceof Uint8Array) return { $bytes: Buffer.from(value).toString('hex') };
  if (typeof value === 'bigint' || (Number.isInteger(value) && Math.abs(value) > 2 ** 53)) return { $int: `${value}` };
  return withParts(value ?? null, describe);
}

/** With `arrays`, the value is an array, or an object whose fields are arrays. */
function read(received, arrays) {
  const value = received.value();
  if (!arrays) return describe(value);
  return describe(
    readArrays(received, Object.getPrototypeOf(value ?? 0) === Object.prototype ? { '*': 'any' } : 'any'),
  );
}

async function first(feed) {
  for await (const item of feed) return item;
}

const actions = {
  'send argument': async (name, value) => (await client.call(name, make(value)))[0],
  'send upload': async (name, value) => (await client.upload(name, [make(value)]))[0],
  'send message': (name, value) => client.publish(name, make(value)),
  'send retained': (name, value) => client.publish(name, make(value), { retain: true }),
  'send job': (name, value) => queue(client, name).push(make(value)),
  'send key': (name, value) => bucket(client, 'values').put(name, make(value)),

  'receive result': async (name, value, arrays) =>
    arrays ? read(await client.call(name, [value], { raw: true }), true) : describe(await client.call(name, [value])),
  'receive item': async (name, value, arrays) => read(await first(client.callStream(name, [value])), arrays),
  'receive answer': async (name, value, arrays) => read((await first(client.gather(name, [value]))).result, arrays),
  'receive message': async (_name, _value, arrays) => read((await messages.next()).value, arrays),
  'receive key': async (name, _, arrays) => read(await bucket(client, 'values').get(name), arrays),
  'receive retained': async (name, _, arrays) =>
    read(await first(client.subscribe(name, { lastValues: true })), arrays),
  'receive job': async (name, _, arrays) => {
    const stop = new AbortController();
    let taken;
    const take = (job) => {
      taken = job;
      stop.abort();
    };
    await queue(client, name).run(take, { signal: stop.signal });
    return read(taken, arrays);
  },
};

await serve(client, 'typescript.describe', (request) => [describe(request.value())]);
await serve(client, 'typescript.describe-item', async (request) => [describe((await first(request.items)).value())]);
await serve(client, 'typescript.describe-arrays', (request) => [read(request, true)]);
await serve(client, 'typescript.describe-arrays-item', async (request) => [read(await first(request.items), true)]);
await serve(client, 'typescript.make', (request) => make(request.json()[0]));
await serve(client, 'typescript.make-item', function* (request) {
  yield make(request.json()[0]);
});
await serve(client, 'typescript.act', async (request) => {
  const task = request.json();
  return [(await actions[task.do](task.name, task.value, task.arrays)) ?? null];
});
console.log('ready');
