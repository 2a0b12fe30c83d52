// A client whose node has lost the store.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { bucket, outcome } from 'sinew/store';
import { WebSocket } from 'ws';
import { Node, open, take, texts, until } from './nodes.js';

// Tests cannot partition a network. So the node that has lost the store is in a mesh of its own, whose only replica is
// down. The other mesh has a store with the same bucket.
const [replica, healthy] = await Promise.all([new Node().start(), new Node().start()]);
for (const node of [replica, healthy]) await node.sinew('kv', 'create', 'board', '--replicas', '1');

const cutOff = await new Node('--bootstrap', replica.mesh).start();
await until(() => cutOff.sinew('stream', 'info', 'board').catch(() => false));
await replica.stop();

/** A WebSocket class that acts as a load balancer. `choose` gets the number of the connection, and returns a node. */
function balancer(choose) {
  return class Balanced extends WebSocket {
    static sockets = [];

    constructor(_, protocol) {
      super(choose(Balanced.sockets.length).url, protocol);
      Balanced.sockets.push(this);
    }
  };
}

// On a busy machine, a short timeout would make the client reconnect for another reason.
const PATIENT = { connectTimeout: 60_000, streamTimeout: 100_000 };

test('a client with a subscription moves to a node that reaches the store', async (t) => {
  const client = open(t, [cutOff, healthy], PATIENT);
  const subscription = client.subscribe('typing');
  await subscription.ready();
  assert.equal(client.status.get().node, cutOff.id);

  await bucket(client, 'board').put('title', 'moved').catch(outcome);
  assert.equal(client.status.get().node, healthy.id);

  await client.publish('typing', 'after');
  assert.deepEqual(texts(await take(subscription.events(), 2)), ['resumed', 'after']);
});

test('behind one address, a client that only reads moves onto the connection that has reached the store', async (t) => {
  const Balanced = balancer((number) => (number < 2 ? cutOff : healthy));
  const client = open(t, cutOff, { ...PATIENT, WebSocket: Balanced });
  await bucket(client, 'board').watch().ready();

  assert.equal(client.status.get().node, healthy.id);
  assert.deepEqual(
    Balanced.sockets.map(({ readyState }) => readyState === WebSocket.OPEN),
    [false, false, true],
  );
});

test('a client stays if no other node reaches the store', async (t) => {
  const neighbour = await new Node('--bootstrap', cutOff.mesh).start();
  const Balanced = balancer((number) => (number === 0 ? cutOff : neighbour));
  const client = open(t, cutOff, { ...PATIENT, WebSocket: Balanced });
  await client.ready();
  const status = client.status.get();

  bucket(client, 'board').view();
  await until(() => Balanced.sockets.length > 2);
  assert.equal(client.status.get(), status);

  await client.close();
  assert.ok(Balanced.sockets.every(({ readyState }) => readyState >= WebSocket.CLOSING));
});
