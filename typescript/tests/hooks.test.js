import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AppError, Reply, serve, wrapCalls, wrapHandlers } from 'sinew';
import { queue } from 'sinew/store';
import { all, Node, open, texts } from './nodes.js';

const node = await new Node().start();

/** It tries to suppress every error. */
function recorder(events, label) {
  return async (name, _, next) => {
    events.push(`${label} ${name}`);
    await next().then(
      () => events.push(`${label} done`),
      (error) => events.push(`${label} saw ${error.code ?? error.name}`),
    );
  };
}

test('hooks nest around handlers, streams and jobs', async (t) => {
  const client = open(t, node);
  const events = [];
  await serve(client, 'crash', () => null.field);
  await serve(client, 'count', function* () {
    yield 1;
    events.push('handler');
  });
  wrapHandlers(client, recorder(events, 'a'));
  wrapHandlers(client, recorder(events, 'b'));

  assert.deepEqual(texts(await all(client.callStream('count'))), ['1']);
  assert.deepEqual(events.splice(0), ['a count', 'b count', 'handler', 'b done', 'a done']);

  await assert.rejects(client.call('crash'), { appCode: 1 });
  assert.deepEqual(events.splice(0), ['a crash', 'b crash', 'b saw TypeError', 'a saw TypeError']);

  await queue(client, 'jobs').push('job');
  await queue(client, 'jobs').run(() => null.field, { maxJobs: 1 });
  assert.deepEqual(events, ['a jobs', 'b jobs', 'b saw TypeError', 'a saw TypeError']);
  assert.match(client.warnings.at(-1).message, /job 1 of jobs has failed/);
});

test('a hook refuses a call, and one that forgets next() fails it', async (t) => {
  const client = open(t, node);
  let runs = 0;
  await serve(client, 'guarded', () => new Reply(++runs, { seen: 'yes' }));
  wrapHandlers(client, (_, { headers }, next) => {
    if (headers.key === 'wrong') throw new AppError(403);
    if (headers.key === 'right') void next();
  });

  await assert.rejects(client.call('guarded', 1, { headers: { key: 'wrong' } }), { appCode: 403 });
  await assert.rejects(client.call('guarded'), { appCode: 1, text: /without calling next/ });
  assert.equal(await client.call('guarded', 1, { headers: { key: 'right' } }), 1);
  assert.throws(() => wrapHandlers(client), { code: 'invalid-argument' });
});

test('a hook wraps each kind of call once', async (t) => {
  const client = open(t, node);
  const events = [];
  wrapCalls(client, (_, headers, next) => ((headers.Shop = 'berlin'), next()));
  wrapCalls(client, recorder(events, 'a'));
  await serve(client, 'shop', async ({ headers, items }) => {
    const [item] = await all(items);
    return `${headers.Shop}${headers.own}${typeof item.value()}`;
  });

  const options = { headers: Object.freeze({ own: '!' }) };
  const results = [
    await client.call('shop', '42', options),
    await client.upload('shop', ['42'], options),
    ...texts(await all(client.callStream('shop', '42', options))),
    ...texts(await all(client.exchange('shop', ['42'], options))),
    ...(await all(client.gather('shop', '42', options))).map(({ result }) => result.text),
  ];
  assert.deepEqual(results, Array(5).fill('berlin!string'));
  assert.deepEqual(events, Array(5).fill(['a shop', 'a done']).flat());

  await assert.rejects(client.call('nobody'), { code: 'no-provider' });
  assert.equal(events.at(-1), 'a saw no-provider');
});
