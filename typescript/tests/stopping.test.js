// The procedures of a client that closes. What else its handlers can use is in views.test.js.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lookup, serve } from 'sinew';
import { queue } from 'sinew/store';
import { latch, Node, open, range, take, texts } from './nodes.js';

const node = await new Node().start();

for (const kind of ['call', 'job']) {
  test(`the handler of a ${kind} can call the procedures of its own client while that closes`, async (t) => {
    const [caller, worker] = range(2).map(() => open(t, node, { closeTimeout: 60_000 }));
    const [order, price, tax] = ['order', 'price', 'tax'].map((name) => `own.${kind}.${name}`);
    const receipts = caller.subscribe(order);
    await receipts.ready();

    const [began, go] = [latch(), latch()];
    const handler = async () => {
      began.resolve();
      await go;
      await worker.publish(order, await worker.call(price));
      await worker.publish(order, await worker.call(price));
    };
    const procedures = [
      await serve(worker, order, handler),
      await serve(worker, price, () => worker.call(tax), { concurrency: 1 }),
      await serve(worker, tax, () => 'seven'),
    ];

    if (kind === 'job') await queue(caller, 'ordering').push();
    const working =
      kind === 'job' ? queue(worker, 'ordering').run(handler) : caller.call(order, 0, { timeout: 60_000 });
    await began;

    const closing = worker.close();
    await Promise.all(procedures.map((procedure) => procedure.waitClosed()));
    go.resolve();
    await Promise.all([working, closing]);
    assert.deepEqual(texts(await take(receipts, 2)), ['seven', 'seven']);
    await assert.rejects(lookup(caller, price), { code: 'not-found' });
  });
}

test('a close keeps its timeout if a handler keeps calling its own client', async (t) => {
  const [caller, worker] = [open(t, node), open(t, node, { closeTimeout: 300 })];
  const began = latch();
  await serve(worker, 'endless.step', () => began.resolve());
  await serve(worker, 'endless.loop', async () => {
    for (;;) await worker.call('endless.step');
  });

  const call = assert.rejects(caller.call('endless.loop', 0, { timeout: 60_000 }));
  await began;
  await Promise.all([worker.close(), call]);
});
