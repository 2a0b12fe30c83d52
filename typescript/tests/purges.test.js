import { describe, test } from 'node:test';
import { bucket } from 'sinew/store';
import { Node, open, until } from './nodes.js';

const node = await new Node().start();
await node.sinew('kv', 'create', 'first');

/** A live view of a new bucket, into which the entries have been put. */
async function viewOf(t, name, entries, options) {
  const board = bucket(open(t, node), name);
  await board.create(options);
  for (const [key, value] of entries) await board.put(key, value);

  const view = board.view();
  await until(() => view.get().state === 'live');
  return { board, view };
}

function shows(view, expected) {
  const texts = () => [...view.get()].map(([key, { text }]) => `${key}=${text}`).join(' ');
  return until(() => view.get().state === 'live' && texts() === expected);
}

// Each test waits for a check that comes every 5 s.
describe('a view', { concurrency: true }, () => {
  test('follows a purge of its whole bucket', async (t) => {
    const { board, view } = await viewOf(t, 'whole', Object.entries({ a: 1, b: 2 }));
    await node.sinew('stream', 'purge', 'whole');
    await board.put('c', 3);
    await shows(view, 'c=3');
  });

  test('follows one partial purge after another', async (t) => {
    const { board, view } = await viewOf(t, 'parts', Object.entries({ a: 1, b: 2, c: 3 }));

    await node.sinew('stream', 'purge', 'parts', '--match', '$kv.parts.b');
    await shows(view, 'a=1 c=3');

    // The new key keeps the number of messages the same.
    await node.sinew('stream', 'purge', 'parts', '--match', '$kv.parts.c');
    await board.put('d', 4);
    await shows(view, 'a=1 d=4');
  });

  test('agrees with a new view when only the latest value of a key is purged', async (t) => {
    const history = [1, 2].map((value) => ['a', value]);
    const { board, view } = await viewOf(t, 'history', history, { keepLast: 5 });
    await node.sinew('stream', 'purge', 'history', '--from-seq', '2');

    const entries = await board.entries();
    await shows(view, entries.map(({ key, text }) => `${key}=${text}`).join(' '));
  });
});
