// A program that was frozen, as a serverless function is between two invocations.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { serve } from 'sinew';
import { Node, open, relay, take, texts } from './nodes.js';

const node = await new Node().start();

/** Lets a minute pass, in which no timer runs. */
function freeze(t) {
  const { now } = Date;
  t.mock.method(Date, 'now', () => now() + 60_000);
}

for (const isClosed of [true, false]) {
  test(`the first call and message arrive once, if the node has ${isClosed ? 'closed' : 'kept'} the link`, async (t) => {
    const provider = open(t, node);
    const messages = provider.subscribe(`thawed.${isClosed}`);
    let calls = 0;
    await serve(provider, `count.${isClosed}`, () => ++calls);

    const link = await relay(t, node);
    const client = open(t, link);
    await client.call(`count.${isClosed}`);
    await new Promise(setImmediate);
    const before = client.status.get();

    // The client has not yet read the end of its connection.
    if (isClosed) link.cut();
    freeze(t);
    const [result] = await Promise.all([client.call(`count.${isClosed}`), client.publish(`thawed.${isClosed}`, 'a')]);
    await client.flush();

    assert.deepEqual([result, texts(await take(messages, 1)), client.warnings], [2, ['a'], []]);
    assert.equal(client.status.get() === before, !isClosed);
  });
}

test('a call is not executed if the node stays silent after the freeze', async (t) => {
  let calls = 0;
  await serve(open(t, node), 'count', () => ++calls);
  const link = await relay(t, node);
  const client = open(t, link);
  await client.call('count');
  await new Promise(setImmediate);

  link.dropsAnswers = true;
  freeze(t);
  await assert.rejects(client.call('count', 0, { timeout: 200 }), { code: 'timed-out', executed: 'no' });
  assert.equal(calls, 1);
  link.cut();
});
