// A program asks what a procedure takes, or declares it. tests/consumer/declared.ts checks the types.

import assert from 'node:assert/strict';
import { hostname } from 'node:os';
import { test } from 'node:test';
import { describe, find, lookup, procedure, serve, streamProcedure } from 'sinew';
import { all, Node, open, relay } from './nodes.js';

const node = await new Node().start();

test('an agent finds a tool, and reads the schema of its main version', async (t) => {
  const [agent, main, canary] = [open(t, node), open(t, node), open(t, node)];
  const about = 'Forecasts the weather';
  const schema = { argument: { type: 'integer', maximum: 2 ** 64 }, outputItem: { type: 'string' } };
  await serve(canary, 'weather', assert.fail, { version: '2', weight: 5 });
  await serve(main, 'weather', assert.fail, { version: '1', about, schema });

  const [{ name }] = await find(agent, 'weather');
  assert.deepEqual(await describe(agent, name), { about, schema, version: '1', host: hostname(), health: 'good' });

  const instance = (await lookup(agent, name)).find(({ provider }) => provider === canary.id);
  const other = await describe(agent, instance);
  assert.deepEqual([other.about, other.schema, other.version], [undefined, {}, '2']);
  await assert.rejects(describe(agent, 'nobody'), { code: 'no-provider', executed: 'no' });
});

test('another instance describes a procedure if the first is silent', async (t) => {
  const link = await relay(t, node);
  await serve(open(t, link, { closeTimeout: 100 }), 'pool', assert.fail, { version: '1' });
  await serve(open(t, node), 'pool', assert.fail, { version: '2', weight: 5 });

  link.silence();
  assert.equal((await describe(open(t, node), 'pool', { timeout: 4000 })).version, '2');
});

test('a declared procedure passes values, also to a caller that knows only its name', async (t) => {
  const [caller, provider] = [open(t, node), open(t, node)];
  const greet = procedure('greet');
  await greet.serve(provider, (name, request) => [name, request.headers.tone], { about: 'Greets' });
  assert.deepEqual(await greet.call(caller, '42', { headers: { tone: 'warm' } }), ['42', 'warm']);
  assert.equal((await greet.call(caller, 7, { raw: true })).text, '[7,null]');
  assert.deepEqual([await caller.call('greet', 7), (await describe(caller, 'greet')).about], [[7, null], 'Greets']);

  const spread = streamProcedure('spread');
  await spread.serve(provider, function* (values) {
    yield* [...values, undefined];
  });
  assert.deepEqual(await all(spread.callStream(caller, ['1', 0, '', false])), ['1', 0, '', false, null]);
  assert.throws(() => procedure('two words'), { code: 'invalid-argument' });
});
