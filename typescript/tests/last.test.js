import assert from 'node:assert/strict';
import { test } from 'node:test';
import { publishDurable, read, readLast, stream } from 'sinew/store';
import { all, Node, open, range, take, texts } from './nodes.js';

const node = await new Node().start();

test('paging backwards finds what a reader finds, on busy and on quiet topics', async (t) => {
  const client = open(t, node, { streamTimeout: 60_000 });
  await stream(client, 'chat').create();

  const topicOf = (number) => (number % 700 === 5 ? 'quiet.a' : number % 40 === 0 ? 'some.a' : 'busy.b');
  await Promise.all(range(3000).map((number) => publishDurable(client, `chat.${topicOf(number)}`, number)));
  await node.sinew('stream', 'purge', 'chat', '--from-seq', '2000', '--to-seq', '2200');

  for (const [pattern, count] of Object.entries({ 'busy.b': 700, 'some.a': 20, 'quiet.a': 3, '*.a': 50, none: 5 })) {
    const expected = texts(await all(read(client, `chat.${pattern}`, { follow: false })));

    let before;
    do {
      const page = await readLast(client, `chat.${pattern}`, count, { before });
      assert.deepEqual(texts(page), expected.splice(-count), pattern);
      before = page[0]?.seq;
    } while (before);
  }

  // The answers are a small part of the stream.
  const received = t.mock.method(client.internals.connection.link.frames, 'push');
  await readLast(client, 'chat.busy.b', 10);
  assert.ok(received.mock.calls.reduce((bytes, call) => bytes + call.arguments[0].length, 0) < 8000);
});

test('the last messages may fill several pages, and a reader goes on after them', async (t) => {
  const client = open(t, node, { streamTimeout: 60_000 });
  await stream(client, 'large').create();
  assert.deepEqual(await readLast(client, 'large.a', 5), []);

  for (const number of range(8)) await publishDurable(client, 'large.a', String(number).padEnd(100_000));
  const latest = await readLast(client, 'large.a', 6);
  assert.deepEqual(texts(latest).map(Number), [2, 3, 4, 5, 6, 7]);

  await publishDurable(client, 'large.a', 'new');
  assert.deepEqual(texts(await take(read(client, 'large.a', { from: latest.at(-1).position }), 1)), ['new']);
  await assert.rejects(readLast(client, 'large.a', -1), { code: 'invalid-argument' });
  await assert.rejects(readLast(client, 'nowhere', 1), { code: 'not-found' });
});
