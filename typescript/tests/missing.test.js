import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lookup, serve } from 'sinew';
import { Node, open, until } from './nodes.js';

test('a report and a failed call say that a node is missing', async (t) => {
  const first = await new Node().start();
  const second = await new Node('--bootstrap', first.mesh).start();
  const client = open(t, first);
  const robot = open(t, second);

  robot.subscribe('news');
  await serve(robot, 'robot.name', () => 'here');
  await client.call('robot.name', null, { patient: true, timeout: 30_000 });
  const report = (topic) => client.publishReported(topic, 1);
  await until(async () => (await report('news')).matched === 1);

  await second.stop();
  await until(async () => (await report('news')).unreachable === 1);
  assert.equal((await report('other')).unreachable, undefined);

  const message = /^robot\.name: .*a missing node may have it: .*sinew forget/;
  await assert.rejects(client.call('robot.name'), { code: 'no-provider', message });
});

test('a lookup says that a silent node may have further instances', async (t) => {
  const first = await new Node().start();
  const second = await new Node('--bootstrap', first.mesh).start();
  const client = open(t, first);
  for (const provider of [client, open(t, second, { closeTimeout: 100 })]) await serve(provider, 'agent', () => 1);

  let found;
  await until(async () => (found = await lookup(client, 'agent')).length === 2);
  assert.deepEqual([found, found.complete, found.missing], [[...found], true, []]);

  await second.stop();
  await until(async () => !(found = await lookup(client, 'agent', { timeout: 1000 })).complete);
  assert.deepEqual(found.missing, [second.id]);
});
