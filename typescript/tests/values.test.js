import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { announce, Reply, serve } from 'sinew';
import { bucket, publishDurable, queue, stream, transaction } from 'sinew/store';
import { all, Node, open, take } from './nodes.js';

const node = await new Node().start();

function emptiedTypes(client) {
  return client.warnings.flatMap(({ message }) => /^(.+) has no form in JSON/.exec(message)?.[1] ?? []);
}

test('a value that JSON empties causes one warning for its type, however it is sent', async (t) => {
  const client = open(t, node);
  const file = new File(['contents'], 'a.txt');
  await stream(client, 'emptied').create();
  await serve(client, 'response', () => new Response('contents'));
  await serve(client, 'count', async (request) => (await all(request.items)).length);
  await serve(client, 'errors', function* () {
    yield { error: new TypeError('lost') };
  });

  await client.publish('any', { name: 'a', file });
  await client.publish('any', [[file]]);
  await client.call('response', new FormData());
  await client.upload('count', [{ data: new ArrayBuffer(4) }]);
  await all(client.callStream('errors'));
  await bucket(client, 'emptied-keys').put('a', new URLSearchParams('a=b'));
  await queue(client, 'emptied-jobs').push({ ids: new Set([1]) });
  await publishDurable(client, 'emptied.a', file.stream());
  await transaction(client).publish('emptied.a', { names: new Map() }).commit();

  assert.deepEqual(emptiedTypes(client), [
    ...['File', 'FormData', 'Response', 'ArrayBuffer', 'TypeError'],
    ...['URLSearchParams', 'Set', 'ReadableStream', 'Map'],
  ]);
});

test('a value that is empty, or has a form of its own, causes no warning', async (t) => {
  const client = open(t, node);
  const own = Object.assign(new Map(), { toJSON: () => ({}) });
  await client.publish('any', [{}, Object.create(null), [], '{}', null, undefined, new Date(), own]);
  await client.publish('any', { empty: {}, constructor: null, inner: { constructor: { name: 'Ann' } } });

  assert.deepEqual(client.warnings, []);
});

test('a Headers object works wherever headers do', async (t) => {
  const client = open(t, node);
  const headers = new Headers({ Tenant: 'a' });

  const subscription = client.subscribe('headed');
  await client.publish('headed', 'text', { headers });
  assert.deepEqual((await take(subscription, 1))[0].headers, { tenant: 'a' });

  // A text that looks like JSON, and a parent, each add headers of their own.
  await serve(client, 'inner', (request) => new Reply('42', new Headers(request.headers)));
  await serve(client, 'outer', async (parent) => {
    const answer = await client.call('inner', '1', { headers, parent, raw: true });
    return answer.headers;
  });
  assert.deepEqual(await client.call('outer', 0, { headers: { traceparent: 't' } }), { tenant: 'a', traceparent: 't' });

  await stream(client, 'conditions').create();
  const condition = new Headers({ 'Nats-Expected-Last-Sequence': '7' });
  await assert.rejects(publishDurable(client, 'conditions.a', 1, { headers: condition }), { code: 'wrong-revision' });
});

test('a message shows its payload in the console, and Vue leaves the objects of the package alone', async (t) => {
  const client = open(t, node);
  const subscription = client.subscribe('shown');
  await client.publish('shown', 'the payload');
  const [message] = await take(subscription, 1);
  assert.match(inspect(message), /the payload.*shown/s);

  // Vue wraps an object in a proxy only if this names a plain object, an array or a collection.
  for (const object of [client, subscription, message, bucket(client, 'shown'), transaction(client)]) {
    assert.equal(Object.prototype.toString.call(object), `[object ${object.constructor.name}]`);
  }
});

test('a file in place of items, and an aborted announcement, are named', async (t) => {
  const client = open(t, node);
  await assert.rejects(client.upload('any', new File([], 'a.txt')), { code: 'invalid-argument', message: /iterable/ });

  const aborter = new AbortController();
  const announcing = announce(client, 'aborted', { signal: aborter.signal });
  aborter.abort();
  await assert.rejects(announcing, { code: 'cancelled' });
});
