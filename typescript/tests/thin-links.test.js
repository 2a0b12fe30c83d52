// Times to live and timeouts, on links that stall or are slow.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { bucket } from 'sinew/store';
import { LinkClock, stamp } from '../dist/core/clock.js';
import { Node, open, range, take, texts } from './nodes.js';

const node = await new Node().start();

/** Far more than the time to live, because on a busy machine the least delay of a new link may be long. */
const STALL = 1500;

/** Passes each connection on to the node at this many bytes a second, while it is not stalled. */
async function thinLink(t, rate) {
  const link = { isStalled: false };
  const copy = async (from, to) => {
    for await (const bytes of from) {
      for (let at = 0; at < bytes.length; at += 4096) {
        const part = bytes.subarray(at, at + 4096);
        do await sleep((part.length / rate) * 1000);
        while (link.isStalled);
        to.write(part);
      }
    }
  };

  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ host: '127.0.0.1', port: new URL(node.url).port, noDelay: true });
    const end = () => [near, far].forEach((socket) => socket.destroy());
    Promise.race([copy(near, far), copy(far, near)]).then(end, end);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => void server.close());
  return Object.assign(link, { url: `ws://127.0.0.1:${server.address().port}` });
}

test('a time to live of a year reaches the subscriber in full', async (t) => {
  const year = 365 * 86_400_000;
  const client = open(t, node);
  const subscription = client.subscribe('licence');
  await subscription.ready();

  const told = [];
  const { handle } = LinkClock.prototype;
  t.mock.method(LinkClock.prototype, 'handle', function (timing) {
    if ('ttlMs' in timing) told.push(timing.ttlMs);
    handle.call(this, timing);
  });

  await client.publish('licence', 'valid', { ttl: year, retain: true });
  assert.deepEqual(texts(await take(subscription, 1)), ['valid']);
  assert.ok(told[0] > year - 600_000 && told[0] <= year + 1, String(told));
  assert.deepEqual(client.warnings, []);
});

for (const far of ['publisher', 'subscriber']) {
  test(`the time to live covers the link of the ${far}`, async (t) => {
    const link = await thinLink(t, Infinity);
    const publisher = open(t, far === 'publisher' ? link : node);
    const subscription = open(t, far === 'subscriber' ? link : node).subscribe(far);
    await Promise.all([subscription.ready(), publisher.flush()]);

    link.isStalled = true;
    for (const priority of [0, 128, 255]) await publisher.publish(far, 'late', { ttl: 200, priority });
    await publisher.publish(far, 'plain');
    await publisher.publish(far, 'patient', { ttl: 60_000 });
    await sleep(STALL);
    link.isStalled = false;

    const events = [];
    while (events.at(-1)?.text !== 'patient') events.push(...(await take(subscription.events(), 1)));
    assert.deepEqual(texts(events.splice(-2)), ['plain', 'patient']);
    assert.equal(events.flatMap(({ missed }) => range(missed)).length, 3);
  });
}

test('an unread message expires, is reported as dropped, and returns its credit', async (t) => {
  const client = open(t, node);
  const events = client.subscribe('unread', { window: 1024 }).events();
  await client.flush();

  const publishing = client.publishAcked('unread', new Uint8Array(100_000), { ttl: 200, timeout: 60_000 });
  await sleep(STALL);
  assert.deepEqual(await take(events, 1), [{ type: 'lagged', missed: 1 }]);
  assert.equal((await publishing).dropped, 1);

  await client.publish('unread', 'next');
  assert.deepEqual(texts(await take(events, 1)), ['next']);
  await assert.rejects(client.publish('unread', '', { priority: 256 }), /priority/);
});

test('only the default timeout lets a read go on while its bytes arrive', async (t) => {
  const value = 'x'.repeat(400_000);
  await bucket(open(t, node, { streamTimeout: 60_000 }), 'board').put('card', value);

  // The value takes 12.5 s.
  const link = await thinLink(t, 32_000);
  const board = (options) => bucket(open(t, link, options), 'board');
  const watch = board().watch();
  const [entries, watched] = await Promise.all([
    board().entries(),
    watch.ready().then(() => take(watch, 1)),
    assert.rejects(board({ streamTimeout: 8000 }).entries(), /link to the node is too slow/),
  ]);
  assert.deepEqual(texts([...entries, ...watched]), [value, value]);
});

test('a suspend counts as waiting, and one answer corrects a date that was set', (t) => {
  const time = performance.now();
  let date = Date.now();
  t.mock.method(performance, 'now', () => time);
  t.mock.method(Date, 'now', () => date);

  const clock = new LinkClock(() => {});
  const left = () => {
    clock.handle({ type: 'Expires', fromMs: 7, ttlMs: 200 });
    return clock.expiry - stamp();
  };
  clock.handle({ type: 'Answer', atMs: 7 });
  assert.equal(left(), 200);

  date += 5000;
  assert.ok(left() < -4000);

  clock.received(0);
  clock.handle({ type: 'Answer', atMs: 7 });
  assert.equal(left(), 200);
});
