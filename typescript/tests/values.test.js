import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { announce, Reply, serve } from 'sinew';
import { bucket, publishDurable, queue, stream, transaction } from 'sinew/store';
import { all, Node, open, take } from './nodes.js';

const node = await new Node().start();

test('a value that JSON would lose fails with its field, however it is sent', async (t) => {
  const client = open(t, node);
  const file = new File(['contents'], 'a.txt');
  await stream(client, 'emptied').create();
  await serve(client, 'response', () => new Response('contents'));
  await serve(client, 'count', async (request) => (await all(request.items)).length);
  await serve(client, 'errors', function* () {
    yield { error: new TypeError('lost') };
  });

  const attempts = {
    'file: File': () => client.publish('any', { name: 'a', file }),
    '0: 1: NaN': () => client.publish('any', [[1, NaN]]),
    '-Infinity': () => client.publish('any', -Infinity),
    'at: an invalid Date': () => client.publish('any', { at: new Date('soon') }),
    FormData: () => client.call('response', new FormData()),
    Response: () => client.call('response'),
    'data: Float32Array': () => client.upload('count', [{ data: new Float32Array(4) }]),
    'error: TypeError': () => all(client.callStream('errors')),
    URLSearchParams: () => bucket(client, 'emptied-keys').put('a', new URLSearchParams('a=b')),
    'ids: Set': () => queue(client, 'emptied-jobs').push({ ids: new Set([1]) }),
    ReadableStream: () => publishDurable(client, 'emptied.a', file.stream()),
    'names: Map': async () => transaction(client).publish('emptied.a', { names: new Map() }).commit(),
  };
  for (const [named, attempt] of Object.entries(attempts)) {
    await assert.rejects(attempt(), { message: new RegExp(`payload: ${named} has no form in JSON`) });
  }
  await assert.rejects(client.publish('any', 'a\ud800'), { message: /surrogate/ });
});

test('any other value is written as JSON.stringify writes it', async (t) => {
  const client = open(t, node);
  await serve(client, 'written', (request) => request.text);

  const own = Object.assign(new Map(), { toJSON: (key) => ({ key }) });
  const point = new (class Point {
    x = 1;
  })();
  const values = [
    [{}, Object.create(null), [], '{}', null, undefined, new Date(), own, point, () => 1, new String('a'), Array(2)],
    {
      empty: {},
      constructor: null,
      inner: { constructor: { name: 'Ann' } },
      gone: undefined,
      '"': new URL('http://a'),
    },
  ];
  for (const value of values) assert.equal(await client.call('written', value), JSON.stringify(value));
  assert.equal(await client.call('written', [new Uint8Array([255]).buffer, 1n]), '["/w==",1]');
});

test('JSON arrives as a value or fails, and never arrives as text', async (t) => {
  const client = open(t, node);
  await serve(client, 'kind', (request) => typeof request.value());

  const received = client.subscribe('unmarked');
  const read = async (json) => {
    await node.sinew('pub', 'unmarked', json);
    return (await take(received, 1))[0];
  };
  await received.ready();

  assert.equal(
    await client.call('kind', { id: 2n ** 60n, text: '\n'.repeat(5_000_000) }, { timeout: 60_000 }),
    'object',
  );
  assert.equal(typeof (await read(`${'['.repeat(50_000)}${2n ** 60n}${']'.repeat(50_000)}`)).value(), 'object');
  assert.equal((await read('{"unfinished":')).value(), '{"unfinished":');

  const long = await read(`{"n":${'7'.repeat(4301)}}`);
  assert.throws(() => long.value(), { code: 'invalid-argument', executed: 'yes', message: /n: .* 4300 digits/ });
  await assert.rejects(client.call('kind', long), { appCode: 400, message: /n: .* 4300 digits/ });
});

test('a cache keeps equal payloads with different marks apart', async (t) => {
  const client = open(t, node);
  await serve(client, 'cached', (request) => [inspect(request.value())], { cache: { ttl: 60_000 } });

  const values = [42, '42', new Uint8Array([52, 50]), null, 'null', '', undefined];
  for (const value of [...values, ...values]) assert.deepEqual(await client.call('cached', value), [inspect(value)]);
});

test('empty items keep their kinds, and a received value keeps its kind when it is passed on', async (t) => {
  const client = open(t, node);
  await serve(client, 'echo', (request) => request.items);

  const values = ['', '', undefined, new Uint8Array(), '', '42', 42];
  const answers = await all(client.exchange('echo', values));
  assert.deepEqual(
    answers.map((answer) => answer.value()),
    values,
  );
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
