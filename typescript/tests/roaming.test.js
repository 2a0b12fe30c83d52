// What others see of a client that moves to another node.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { announce, lookup, presence } from 'sinew';
import { Node, open, relay, take, until } from './nodes.js';

/** The next change of an entry. */
async function next(changes) {
  const [{ type, entry }] = await take(changes, 1);
  return entry ? `${type} ${entry.name}` : next(changes);
}

test('a reconnect ends the leases of a silent connection, and a tab keeps its place', async (t) => {
  const node = await new Node().start();
  const other = await new Node('--bootstrap', node.mesh).start();
  const way = await relay(t, node);
  const [watcher, mover] = [open(t, other), open(t, way)];

  const [older, gone] = await Promise.all([
    announce(mover, 'roam.ann', { metadata: { tab: 'older' }, ttl: 600_000 }),
    announce(mover, 'roam.gone', { ttl: 600_000 }),
  ]);
  const room = presence(watcher, 'roam.', { byName: true });
  await until(() => room.get().size === 2);

  // The first node hears nothing more of the client, and keeps the connection.
  way.silence();

  // Ages that nodes report to each other are as exact as their round trip.
  await sleep(1000);
  const newer = await announce(watcher, 'roam.ann', { metadata: { tab: 'newer' } });
  await until(() => room.get().get('roam.ann').metadata.tab === 'newer');
  const changes = room.changes();

  await gone.close();
  way.node = other;
  way.isDown = false;
  assert.equal(await next(changes), 'removed roam.gone');
  await until(() =>
    lookup(watcher, 'roam.gone').then(
      () => false,
      ({ code }) => code === 'not-found',
    ),
  );

  await newer.close();
  assert.equal(await next(changes), 'updated roam.ann');
  await older.close();
  assert.equal(await next(changes), 'removed roam.ann');
});
