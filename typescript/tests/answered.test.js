// Results and streams say which instance and version has answered.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lookup, Reply, serve } from 'sinew';
import { all, Node, open, range } from './nodes.js';

const node = await new Node().start();

async function instanceOf(client, name, provider) {
  const { instance, metadata } = (await lookup(client, name)).find((one) => one.provider === provider.id);
  return { provider: provider.id, instance, version: metadata.version };
}

test('a result names its instance, which a further call can ask for', async (t) => {
  const [caller, plain, versioned] = range(3).map(() => open(t, node));
  const answer = (client) => (request) => new Reply('x'.repeat(request.value()), { id: client.id });
  await serve(plain, 'sized', answer(plain));
  await serve(versioned, 'sized', answer(versioned), { version: 'zwölf' });

  for (const provider of [plain, versioned]) {
    const instance = await instanceOf(caller, 'sized', provider);
    for (const size of [1, 200_000]) {
      const result = await caller.call('sized', size, { raw: true, instance });
      assert.deepEqual([result.answeredBy, result.headers.id, result.text.length], [instance, provider.id, size]);
    }
  }
});

test('a stream names its instance from its first item on, and also if it has none', async (t) => {
  const [caller, provider] = [open(t, node), open(t, node)];
  function* count(request) {
    yield* range(request.value());
  }
  await serve(provider, 'count', count, { version: '2', endless: true });
  const instance = await instanceOf(caller, 'count', provider);

  for (const endless of [false, true]) {
    const answers = caller.callStream('count', 100_000, { endless, window: 4096 });
    const { value: first } = await answers.next();
    assert.deepEqual([first.answeredBy, answers.answeredBy], [instance, instance]);
    await answers.close();
  }

  const none = caller.callStream('count', 0);
  assert.deepEqual([await all(none), none.answeredBy], [[], instance]);
});
