// A result from a copy that lags says so, even if it is empty.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { wsconnect } from '@nats-io/nats-core';
import { bucket, readLast, stream } from 'sinew/store';
import { WebSocket } from 'ws';
import { Node, open, until } from './nodes.js';

const node = await new Node().start();

/** Only JetStream's API creates mirrors and sources. One whose origin does not exist counts as stalled. */
async function declare(t, config) {
  const wsFactory = async (url) => ({ socket: new WebSocket(url), encrypted: false });
  const nats = await wsconnect({ servers: node.url, wsFactory });
  t.after(() => nats.close());

  const created = await nats.request(`$JS.API.STREAM.CREATE.${config.name}`, JSON.stringify(config), {
    timeout: 30_000,
  });
  assert.equal(created.json().error, undefined);
}

test('a missing key and an empty listing count as stale reads, only on a copy that lags', async (t) => {
  const client = open(t, node);
  const [own, copy] = [bucket(client, 'own'), bucket(client, 'copy')];
  await own.create();
  const source = { name: 'KV_gone', subject_transforms: [{ src: '$KV.gone.>', dest: '$KV.copy.>' }] };
  await declare(t, { name: 'KV_copy', max_msgs_per_subject: 1, subjects: ['$KV.copy.>'], sources: [source] });
  await until(async () => (await copy.get('key')) === undefined && copy.staleReads === 1);
  assert.match(client.warnings[0].message, /copy may be out of date/);

  for (const keys of [own, copy]) {
    const results = [await keys.get('key'), await keys.keys(), await keys.entries(), await keys.history('key')];
    assert.deepEqual(results, [undefined, [], [], []]);
  }
  assert.deepEqual([own.staleReads, copy.staleReads], [0, 5]);
});

test('the last messages of a copy that lags are stale', async (t) => {
  const client = open(t, node);
  await stream(client, 'plain').create();
  await declare(t, { name: 'joined', subjects: ['joined.>'], sources: [{ name: 'gone' }] });

  await until(async () => (await readLast(client, 'joined.a', 1)).isStale);
  assert.equal((await readLast(client, 'plain.a', 1)).isStale, false);
});
