// A stream, a consumer, a bucket and an object with nats.js: node jetstream.js NATS_URL NAME

import assert from 'node:assert/strict';
import { randomBytes, webcrypto } from 'node:crypto';
import { jetstream, jetstreamManager } from '@nats-io/jetstream';
import { Kvm } from '@nats-io/kv';
import { Objm } from '@nats-io/obj';
import { connect } from '@nats-io/transport-node';

// Node 18 lacks this global.
globalThis.crypto ??= webcrypto;
const [servers, name] = process.argv.slice(2);
const timeout = 30_000;
const connection = await connect({ servers, timeout });
const [js, manager] = [jetstream(connection, { timeout }), await jetstreamManager(connection, { timeout })];

/** The first `count` items of an endless iterator. */
async function first(count, items) {
  const found = [];
  for await (const item of items) if (found.push(item) === count) break;
  return found;
}

async function streams() {
  await assert.rejects(manager.streams.info(name), { name: 'StreamNotFoundError' });
  await manager.streams.add({ name, subjects: [`${name}.>`] });
  for (const seq of [1, 2, 3]) assert.equal((await js.publish(`${name}.a`, `${seq}`, { msgID: `${seq}` })).seq, seq);
  assert.ok((await js.publish(`${name}.a`, '1', { msgID: '1' })).duplicate);
  assert.equal((await manager.streams.getMessage(name, { seq: 2 })).string(), '2');
  const ordered = await first(3, await (await js.consumers.get(name)).consume());
  assert.deepEqual(ordered.map((message) => message.string()), ['1', '2', '3']);
}

async function consumers() {
  await manager.consumers.add(name, { durable_name: 'worker', ack_policy: 'explicit', ack_wait: 3600e9 });
  const consumer = await js.consumers.get(name, 'worker');
  const messages = await first(3, await consumer.fetch({ max_messages: 3, expires: timeout }));
  for (const message of messages.slice(1)) assert.ok(await message.ackAck({ timeout }));
  messages[0].nak();
  const again = await consumer.next({ expires: timeout });
  assert.deepEqual([again.seq, again.info.deliveryCount], [1, 2]);
  await again.ackAck({ timeout });
  assert.equal((await consumer.info()).ack_floor.stream_seq, 3);
}

async function buckets() {
  const bucket = await new Kvm(js).create(name, { history: 5, timeout });
  await bucket.update('a', '2', await bucket.create('a', '1'));
  await assert.rejects(bucket.update('a', '3', 1), { code: 10071 });
  assert.equal((await bucket.get('a')).string(), '2');
  const watch = await bucket.watch();
  await bucket.put('b', '1');
  const seen = await first(2, watch);
  assert.deepEqual(seen.map((entry) => [entry.key, entry.revision]), [['a', 2], ['b', 3]]);
  await bucket.delete('a');
  assert.deepEqual(await first(Infinity, await bucket.keys()), ['b']);
}

async function objects() {
  const [store, data] = [await new Objm(js).create(name), randomBytes(400_000)];
  await store.putBlob({ name: 'file' }, data);
  assert.ok(data.equals(await store.getBlob('file')));
  assert.deepEqual((await store.list()).map((info) => [info.name, info.size]), [['file', data.length]]);
}

for (const step of [streams, consumers, buckets, objects]) await step();
await connection.close();
