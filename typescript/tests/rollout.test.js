// The schemas, versions and weights of procedures, and a permission that comes back.

import assert from 'node:assert/strict';
import { hostname } from 'node:os';
import { test } from 'node:test';
import { lookup, serve } from 'sinew';
import { all, latch, Node, open, range, relay, sinew, until } from './nodes.js';
import { node as secured, password } from './secured.js';

const node = await new Node().start();

async function described(name) {
  const lines = (await node.sinew('svc', 'get', name, '--json')).trim().split('\n');
  return lines.map((line) => JSON.parse(line));
}

test('a procedure describes itself, even while it is busy and down', async (t) => {
  const client = open(t, node);
  const [began, released] = [latch(), latch()];
  const schema = { argument: { type: 'number' }, outputItem: { type: 'string' } };
  const options = { version: '2', weight: 5, concurrency: 1, schema };
  const serving = await serve(client, 'busy', () => (began.resolve(), released), options);
  const call = client.call('busy');
  await began;
  serving.setHealth('down');

  const [row] = await described('busy');
  released.resolve();
  await call;
  assert.deepEqual([row.host, row.version, row.weight, row.health], [hostname(), '2', 5, 'down']);
  assert.deepEqual(row.schema, { argument: schema.argument, output_item: schema.outputItem });
});

test('invalid versions, weights and schemas are refused', async (t) => {
  const client = open(t, node);
  for (const options of [
    { version: '' },
    { version: 2 },
    { weight: 10_001 },
    { weight: 0.05 },
    { schema: { type: 'number' } },
    { schema: { argument: new (class Validator {})() } },
    { schema: { argument: { enum: range(20_000) } } },
  ]) {
    await assert.rejects(serve(client, 'wrong', String, options), { code: 'invalid-argument' });
  }
});

test('calls follow versions, and a weight that outlasts a reconnect', async (t) => {
  const link = await relay(t, node);
  const [caller, old, canary] = [open(t, node), open(t, link), open(t, node)];
  const serving = await serve(old, 'which', () => 'old', { version: '1', about: 'Tells its version.' });
  await serve(canary, 'which', () => 'new', { version: '2', weight: 0 });
  const reached = async (options) => [
    ...new Set(await Promise.all(range(50).map(() => caller.call('which', 1, options)))),
  ];
  assert.deepEqual(await reached(), ['old']);

  const instances = (rows) => rows.map(({ instance }) => instance).sort();
  assert.deepEqual(instances(await all(caller.gather('which'))), instances(await lookup(caller, 'which')));

  await node.sinew('svc', 'weight', 'which', '100', '--for-version', '2');
  assert.deepEqual([await reached({ version: '1' }), await reached({ version: '2' })], [['old'], ['new']]);
  await assert.rejects(caller.call('which', 1, { version: '3' }), { code: 'no-provider', message: /version 3/ });

  await node.sinew('svc', 'weight', 'which', '0', '--for-version', '1');
  const before = old.status.get();
  link.cut();
  await until(() => old.status.get() !== before && serving.isAnnounced);
  assert.deepEqual(await reached(), ['new']);

  const { metadata } = (await lookup(caller, 'which')).find((one) => one.metadata.version === '1');
  assert.deepEqual(metadata, { about: 'Tells its version.', version: '1', $weight: '0' });
});

test('a service that gets its permission back serves again', async (t) => {
  const { secret } = JSON.parse(await sinew('grant', 'orders', '--secret', '--serve', 'orders.>', '--yes', '--json'));
  const provider = open(t, secured, { user: 'orders', password: secret });
  const caller = open(t, secured, { user: 'backend', password });
  const serving = await serve(provider, 'orders.create', () => 'created');

  await sinew('grant', 'orders', '--call', 'payments.>', '--yes');
  await until(() => provider.warnings.length > 0);
  assert.equal(serving.isAnnounced, false);

  await sinew('acl', 'undo', '--yes');
  await until(() => serving.isAnnounced);
  assert.equal(await caller.call('orders.create'), 'created');
  assert.match(provider.warnings.map(({ message }) => message).join('\n'), /^orders.create is withdrawn until .*$/);
});
