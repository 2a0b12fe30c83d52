import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ProviderLost, serve, SinewError } from 'sinew';
import { aborted, Node, open, relay, take } from './nodes.js';

const node = await new Node().start();

test('a provider that is lost in mid-stream has an error of its own', async (t) => {
  const link = await relay(t, node);
  await serve(open(t, link, { closeTimeout: 100 }), 'tokens', async function* ({ signal }) {
    yield 'first';
    await aborted(signal);
  });
  const tokens = open(t, node).callStream('tokens');
  await take(tokens, 1);

  link.isDown = true;
  link.cut();
  const error = await tokens.next().catch((thrown) => thrown);
  assert.ok(error instanceof ProviderLost && error instanceof SinewError, error);
  assert.deepEqual([error.code, error.executed], ['unknown-outcome', 'maybe']);
  assert.ok(!(new SinewError('unknown-outcome', 'a write') instanceof ProviderLost));
});

test('an error about a size or a deadline says what to use instead', async (t) => {
  const [small, large] = [open(t, node, { maxCallBytes: 100 }), open(t, node)];
  await serve(small, 'small', (request) => 'x'.repeat(request.value()));
  await serve(large, 'large', (request) => 'x'.repeat(request.value()));

  for (const client of [small, large]) {
    await assert.rejects(client.call('small', 'x'.repeat(101)), /as an object/);
    await assert.rejects(client.call(client === small ? 'large' : 'small', 101), /as an object/);
  }
  await assert.rejects(large.callStream('large', 1, { timeout: 3_600_000 }).next(), /300000 ms; .* endless/);
});
