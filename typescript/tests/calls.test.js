import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { announce, AppError, find, lookup, lookupReport, Reply, serve, services, watchServices } from 'sinew';
import { aborted, all, latch, Node, open, range, relay, take, texts, until } from './nodes.js';

const node = await new Node().start();

function pair(t, options) {
  return [open(t, node), open(t, node, options)];
}

test('values keep their type on the way there and back', async (t) => {
  const [caller, provider] = pair(t);
  await serve(provider, 'echo', (request) => request.value());
  for (const value of [9, '42', 'true', '', 'text', null, undefined, [1, { a: 'b' }], new Uint8Array([255, 0])]) {
    assert.deepEqual(await caller.call('echo', value), value);
  }
});

test('a handler gets the headers and the caller, and can answer with headers', async (t) => {
  const [caller, provider] = pair(t);
  await serve(provider, 'who', (request) => new Reply(request.caller, { seen: request.headers.tenant }));

  const reply = await caller.call('who', undefined, { headers: { tenant: 'acme' }, raw: true });
  assert.deepEqual([reply.text, reply.headers], [caller.id, { seen: 'acme' }]);
});

test('a thrown object arrives as JSON', async (t) => {
  const [caller, provider] = pair(t);
  await serve(provider, 'throws', () => Promise.reject({ a: 1 }));
  await assert.rejects(caller.call('throws'), { appCode: 1, text: '{"a":1}' });
});

test('an error says whether the call was executed', async (t) => {
  const [caller, provider] = pair(t);
  await serve(provider, 'fails', (request) => {
    throw request.json() ? new AppError(404, { missing: 'ann' }) : new TypeError('oops');
  });

  await assert.rejects(caller.call('nobody'), { code: 'no-provider', executed: 'no' });
  await assert.rejects(caller.call('fails', true), { appCode: 404, executed: 'yes', text: '{"missing":"ann"}' });
  await assert.rejects(caller.call('fails', false), { appCode: 1, text: 'TypeError: oops' });
  await assert.rejects(caller.call('fails', 'no JSON'), { appCode: 400 });
  await assert.rejects(caller.upload('fails', [1]), { appCode: 400, text: /takes no stream/ });
  await assert.rejects(caller.call('fails', 1, { signal: AbortSignal.abort() }), { code: 'cancelled', executed: 'no' });
  assert.deepEqual(
    provider.warnings.map(({ cause }) => cause.message),
    ['oops'],
  );
});

test('a timeout and a cancellation abort the signal of the handler', async (t) => {
  const [caller, provider] = pair(t);
  const signals = [];
  await serve(provider, 'slow', (request) => signals.push(request.signal) && aborted(request.signal));

  await caller.ready();
  await assert.rejects(caller.call('slow', 1, { timeout: 1000 }), { code: 'timed-out', executed: 'maybe' });
  await aborted(signals[0]);

  const stop = new AbortController();
  const call = caller.call('slow', 2, { signal: stop.signal });
  await until(() => signals[1]);
  stop.abort();
  await assert.rejects(call, { code: 'cancelled', executed: 'maybe' });
  await aborted(signals[1]);
  assert.equal(signals[1].reason.code, 'cancelled');
});

test('a handler that outlives its call keeps its slot, so calls go to another provider', async (t) => {
  const [caller, provider] = pair(t);
  const [begun, ended, released] = [latch(), latch(), latch()];
  const stuck = async ({ signal }) => {
    begun.resolve();
    await aborted(signal).then(ended.resolve);
    await released;
  };
  await serve(provider, 'pool', stuck, { concurrency: 1 });
  const status = provider.status.get();

  const stop = new AbortController();
  const first = caller.call('pool', 0, { signal: stop.signal });
  await begun;
  stop.abort();
  await assert.rejects(first);
  await ended;
  await provider.flush();

  await serve(open(t, node), 'pool', () => 'free', { concurrency: 1 });
  for (const number of range(10)) assert.equal(await caller.call('pool', number, { timeout: 5000 }), 'free');
  assert.equal(provider.status.get(), status);
  released.resolve();
});

test('large arguments and results pass, within the limits', async (t) => {
  const [caller, provider] = pair(t, { maxCallBytes: 2 << 20 });
  await serve(provider, 'double', ({ payload }) => Buffer.concat([payload, payload]));

  for (const size of [32 << 10, 64 << 10, (64 << 10) + 1, 1 << 20]) {
    const argument = randomBytes(size);
    const { payload } = await caller.call('double', argument, { raw: true });
    assert.ok(Buffer.concat([argument, argument]).equals(payload));
  }
  await assert.rejects(caller.call('double', randomBytes(1_500_000)), { appCode: 413, executed: 'yes' });
  await assert.rejects(caller.call('double', randomBytes(3 << 20)), { code: 'refused', executed: 'no' });
  await assert.rejects(provider.call('double', randomBytes(3 << 20)), { code: 'invalid-argument', executed: 'no' });
});

test('a large argument is sent again when its provider is lost', async (t) => {
  const link = await relay(t, node);
  const [caller, second] = pair(t);
  const begun = latch();
  await serve(open(t, link), 'moved', ({ signal }) => (begun.resolve(), aborted(signal)), { idempotent: true });

  const argument = randomBytes(500_000);
  const call = caller.call('moved', argument, { raw: true, idempotent: true });
  await begun;
  await serve(second, 'moved', ({ payload }) => payload, { idempotent: true });
  link.isDown = true;
  link.cut();
  assert.ok(argument.equals((await call).payload));
});

test('more calls than the limits allow wait for their turn', async (t) => {
  const [caller, provider] = pair(t);
  let running = 0;
  const count = async (request) => {
    assert.ok(++running <= 8);
    await sleep(0);
    running--;
    return request.json();
  };
  await serve(provider, 'counted', count, { concurrency: 8 });

  const limited = open(t, node, { maxCalls: 20 });
  assert.deepEqual(await Promise.all(range(400).map((number) => limited.call('counted', number))), range(400));
  assert.equal(limited.warnings.length, 1);
  assert.match(limited.warnings[0].message, /20 open calls: raise maxCalls/);
  assert.equal(await caller.call('counted', 1), 1);
});

test('a backlog for one procedure holds up no call to another', async (t) => {
  const [provider, caller] = pair(t, { maxCalls: 64 });
  let release;
  const released = new Promise((resolve) => (release = resolve));
  await serve(provider, 'backlog.busy', (request) => released.then(() => request.value()));
  await serve(provider, 'backlog.idle', (request) => request.value());

  const backlog = Promise.all(range(300).map((number) => caller.call('backlog.busy', number, { timeout: 60_000 })));
  assert.equal(await caller.call('backlog.idle', 1), 1);
  release();
  assert.deepEqual(await backlog, range(300));
});

test('a burst of calls to an own procedure leaves slots for two levels of nested calls', async (t) => {
  for (const maxCalls of [256, 16]) {
    const [stock, app] = pair(t, { maxCalls });
    const relayTo = (next) => (request) => app.call(next, request.value(), { parent: request });
    await serve(stock, `reserve.${maxCalls}`, (request) => request.value());
    await serve(app, `check.${maxCalls}`, relayTo(`reserve.${maxCalls}`));
    await serve(app, `place.${maxCalls}`, relayTo(`check.${maxCalls}`));

    const place = (number) => app.call(`place.${maxCalls}`, number, { timeout: 60_000 });
    assert.deepEqual(await Promise.all(range(400).map(place)), range(400));
  }
});

test('nested calls that still wait cause a warning, and end with the client', async (t) => {
  const app = open(t, node, { maxCalls: 1, closeTimeout: 100 });
  await serve(app, 'stuck', (request) => app.call('other', 1, { parent: request }));

  const calls = Promise.allSettled(range(3).map((number) => app.call('stuck', number, { timeout: 300_000 })));
  await until(() => app.warnings.some(({ message }) => message.includes('give the handlers a second client')));

  await app.close();
  assert.ok((await calls).every(({ status }) => status === 'rejected'));
});

test('a patient call waits for its provider, and loses no item meanwhile', async (t) => {
  const [caller, provider] = pair(t);
  const calls = [caller.call('late', 'a', { patient: true }), caller.upload('late', ['b', 'c'], { patient: true })];
  await assert.rejects(caller.call('late'), { code: 'no-provider' });

  await serve(provider, 'late', async (request) => texts(await all(request.items)));
  assert.deepEqual(await Promise.all(calls), [['a'], ['b', 'c']]);
});

test('streams go both ways, with empty and large items', async (t) => {
  const [caller, provider] = pair(t);
  await serve(provider, 'upper', async function* (request) {
    for await (const item of request.items) yield item.text.toUpperCase();
  });
  await serve(provider, 'broken', function* () {
    yield 42;
    throw new AppError(500, 'x'.repeat(200_000));
  });

  const items = ['a', '', '', 'b'.repeat(700_000), ...range(3000).map((number) => `word ${number}`.repeat(20))];
  assert.deepEqual(
    texts(await all(caller.exchange('upper', items))),
    items.map((item) => item.toUpperCase()),
  );
  assert.deepEqual(texts(await all(caller.callStream('upper', 'one'))), ['ONE']);
  await assert.rejects(caller.call('upper', 'one'), { appCode: 400, text: /answers with a stream/ });

  const broken = caller.callStream('broken');
  assert.deepEqual(texts(await take(broken, 1)), ['42']);
  await assert.rejects(broken.next(), (error) => error.body.length === 200_000);
});

test('a failed source of items does not look complete to the provider', async (t) => {
  const [caller, provider] = pair(t);
  const [begun, outcome] = [latch(), latch()];
  await serve(provider, 'sink', ({ items }) => (begun.resolve(), all(items).then(outcome.resolve, outcome.resolve)));

  async function* failing() {
    yield 'first';
    await begun;
    throw new RangeError('unreadable');
  }
  await assert.rejects(caller.upload('sink', failing()), RangeError);
  assert.equal((await outcome).code, 'cancelled');
});

test('an endless stream outlasts its timeout, waits for a slow reader, and ends with the loop', async (t) => {
  const [caller, provider] = pair(t);
  const finished = latch();
  let sent = 0;
  function* frames() {
    try {
      for (; ; sent++) yield new Uint8Array(1024);
    } finally {
      finished.resolve();
    }
  }
  await serve(provider, 'frames', frames, { endless: true });
  await serve(provider, 'finite', frames);
  await caller.ready();

  const stream = caller.callStream('frames', undefined, { endless: true, timeout: 1000, window: 16 << 10 });
  await take(stream, 1);
  await sleep(1700);
  assert.ok(sent <= 17, `${sent} items were sent ahead`);

  await take(stream, 100);
  await stream.return();
  await finished;
  await assert.rejects(all(caller.callStream('finite', undefined, { endless: true })), /no endless stream/);
});

test('a client can call itself, all providers, or one instance', async (t) => {
  const clients = pair(t);
  const [caller] = clients;
  for (const client of clients) await serve(client, 'each', () => client.id);

  const answers = await all(caller.gather('each'));
  assert.deepEqual(answers.map(({ result }) => result.text).sort(), clients.map(({ id }) => id).sort());
  assert.ok(answers.every((answer) => answer.provider === answer.result.text && answer.node === node.id));

  for (const instance of await lookup(caller, 'each')) {
    assert.equal(await caller.call('each', undefined, { instance }), instance.provider);
  }
  assert.equal(new Set(await Promise.all(range(20).map(() => caller.call('each', 0, { key: 'cart' })))).size, 1);
});

test('a nested call inherits the deadline and the trace', async (t) => {
  const [caller, provider] = pair(t);
  await serve(provider, 'inner', ({ timeLeft, headers }) => ({ timeLeft, headers }));
  await serve(provider, 'outer', (parent) => provider.call('inner', undefined, { parent }));

  const traceparent = `00-${'1'.repeat(32)}-${'2'.repeat(16)}-00`;
  const inner = await caller.call('outer', undefined, { timeout: 60_000, headers: { traceparent, secret: 'x' } });
  assert.ok(inner.timeLeft > 10_000 && inner.timeLeft <= 60_010);
  assert.deepEqual(Object.keys(inner.headers), ['traceparent']);
});

test('closing a provider lets its open calls finish', async (t) => {
  const [caller, provider] = pair(t);
  const [begun, released] = [latch(), latch()];
  await serve(provider, 'last', () => (begun.resolve(), released));
  const call = caller.call('last');
  await begun;

  const closing = provider.close();
  await until(async () => (await lookupReport(caller, 'last')).providers.length === 0);
  released.resolve('done');
  assert.equal(await call, 'done');
  await closing;
});

test('caching and health reach the node', async (t) => {
  const [caller, provider] = pair(t);
  let calls = 0;
  const served = await serve(provider, 'cached', () => ++calls, { cache: { ttl: 60_000 } });
  const call = (options) => caller.call('cached', 'x', options);
  assert.deepEqual([await call(), await call(), await call({ fresh: true })], [1, 1, 2]);

  served.setHealth('down');
  await provider.flush();
  await assert.rejects(call({ fresh: true }), { executed: 'no' });
});

test('a service is listed, found and watched until it is withdrawn', async (t) => {
  const [seeker, provider] = pair(t);
  const watch = watchServices(seeker, 'db.');
  const service = await announce(provider, 'db.main', { about: 'Stores the invoices', metadata: { port: '5432' } });

  assert.equal((await lookup(seeker, 'db.main'))[0].metadata.port, '5432');
  assert.ok((await services(seeker)).some(({ name }) => name === 'db.main'));
  assert.equal((await services(seeker)).missing, 0);
  assert.equal((await find(seeker, 'invoices'))[0].name, 'db.main');
  assert.deepEqual(await take(watch, 1), [{ type: 'change', name: 'db.main', instances: 1 }]);

  await service.close();
  assert.equal((await take(watch, 1))[0].instances, 0);
  await assert.rejects(lookup(seeker, 'db.main'), { code: 'not-found' });
});

test('a large argument, result or item is copied only into frames, out of them, and into one piece', async (t) => {
  const [caller, provider] = pair(t);
  const sent = new Uint8Array(randomBytes(1 << 20));
  let argument;
  await serve(provider, 'large.argument', (request) => void (argument = request.payload));
  await serve(provider, 'large.result', () => sent);
  await serve(provider, 'large.item', function* () {
    yield sent;
  });

  // The package `ws` joins the messages that two reads have split. That depends on the network, and is not counted.
  const [set, ...slices] = [
    t.mock.method(Uint8Array.prototype, 'set'),
    t.mock.method(Uint8Array.prototype, 'slice'),
    t.mock.method(ArrayBuffer.prototype, 'slice'),
  ].map(({ mock }) => mock);

  for (const transfer of [
    () => caller.call('large.argument', sent).then(() => argument),
    async () => (await caller.call('large.result', undefined, { raw: true })).payload,
    async () => (await all(caller.callStream('large.item')))[0].payload,
  ]) {
    for (const mock of [set, ...slices]) mock.resetCalls();
    const received = await transfer();

    const copies = [
      ...set.calls.filter((call) => !Buffer.isBuffer(call.this)).map((call) => call.arguments[0]),
      ...slices.flatMap((mock) => mock.calls.map((call) => call.result)),
    ];
    const times = copies.reduce((sum, copy) => sum + copy.byteLength, 0) / sent.length;
    assert.ok(times > 1 && times < 3.6, `${times} copies for ${transfer}`);
    assert.deepEqual(received, sent);
  }
});

test('a payload is no Buffer, so its slices are copies', async (t) => {
  const [caller, provider] = pair(t);
  await serve(provider, 'echo.bytes', (request) => request.payload);
  for (const size of [1, 100, 5000, 12_000, 40_000, 100_000]) {
    const sent = new Uint8Array(randomBytes(size));
    const { payload } = await caller.call('echo.bytes', sent, { raw: true });
    payload.slice().fill(0);
    assert.deepEqual(payload, sent);
    assert.ok(payload.buffer.byteLength <= 2 * size);
  }
});
