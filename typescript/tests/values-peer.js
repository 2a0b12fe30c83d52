// The TypeScript program of tests/values/test_values.py, which describes its procedures.

import { connect, serve } from 'sinew';
import { bucket, queue } from 'sinew/store';
import { WebSocket } from 'ws';

const client = connect({ WebSocket, servers: process.argv[2] });
const messages = client.subscribe('message.typescript');

function withParts(value, change) {
  if (Array.isArray(value)) return value.map(change);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, change(item)]));
}

function make(described) {
  if (described?.$bytes !== undefined) return Buffer.from(described.$bytes, 'hex');
  return described?.$int === undefined ? withParts(described, make) : BigInt(described.$int);
}

function describe(value) {
  if (value instanceof Uint8Array) return { $bytes: Buffer.from(value).toString('hex') };
  if (typeof value === 'bigint' || (Number.isInteger(value) && Math.abs(value) > 2 ** 53)) return { $int: `${value}` };
  return withParts(value ?? null, describe);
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

  'receive result': async (name, value) => describe(await client.call(name, [value])),
  'receive item': async (name, value) => describe((await first(client.callStream(name, [value]))).value()),
  'receive answer': async (name, value) => describe((await first(client.gather(name, [value]))).result.value()),
  'receive message': async () => describe((await messages.next()).value.value()),
  'receive key': async (name) => describe((await bucket(client, 'values').get(name)).value()),
  'receive retained': async (name) => describe((await first(client.subscribe(name, { lastValues: true }))).value()),
  'receive job': async (name) => {
    const stop = new AbortController();
    let taken;
    const take = (job) => {
      taken = job;
      stop.abort();
    };
    await queue(client, name).run(take, { signal: stop.signal });
    return describe(taken.value());
  },
};

await serve(client, 'typescript.describe', (request) => [describe(request.value())]);
await serve(client, 'typescript.describe-item', async (request) => [describe((await first(request.items)).value())]);
await serve(client, 'typescript.make', (request) => make(request.json()[0]));
await serve(client, 'typescript.make-item', function* (request) {
  yield make(request.json()[0]);
});
await serve(client, 'typescript.act', async (request) => {
  const task = request.json();
  return [(await actions[task.do](task.name, task.value)) ?? null];
});
console.log('ready');
