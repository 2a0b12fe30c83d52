import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { bucket, outcome, publishDurable, queue, read, stream, transaction } from 'sinew/store';
import { all, Node, open, random, range, relay, take, texts, until } from './nodes.js';

const node = await new Node().start();

async function created(t, name, options, servers = node) {
  const client = open(t, servers);
  await stream(client, name).create(options);
  return client;
}

function stored(client, pattern, from) {
  return all(read(client, pattern, { from, follow: false }));
}

test('without a store, reading and writing say so', async (t) => {
  const client = open(t, node);
  await assert.rejects(publishDurable(client, 'nowhere'), { code: 'not-found', executed: 'no' });
  await assert.rejects(read(client, 'nowhere').next(), { code: 'not-found' });
  assert.throws(() => stream(client, 'a.b'), /invalid name/);
  assert.throws(() => read(client, 'a', { from: 'yesterday' }), /from is/);
});

test('messages are stored in the order of the calls, and read in pages', async (t) => {
  const client = await created(t, 'bulk');
  const payloads = range(5000).map((number) => String(number).padEnd(200));
  const results = await Promise.all(payloads.map((text, index) => publishDurable(client, `bulk.${index >> 6}`, text)));

  assert.deepEqual(
    results.map(({ seq }) => seq - 1),
    range(5000),
  );
  assert.deepEqual(texts(await stored(client, 'bulk.>')), payloads);
  assert.equal((await stream(client, 'bulk').info()).messages, 5000);
  await assert.rejects(stream(client, 'bulk').create({ keepCount: 1 }), { code: 'conflict' });
});

test('flush and close fail if the stream has refused a plain publish', async (t) => {
  const client = await created(t, 'tiny', { keepCount: 1, full: 'refuse' });
  await client.publish('tiny.a', 'first');
  await client.flush();

  for (const end of [() => client.flush(), () => client.close()]) {
    await client.publish('tiny.a', 'refused');
    await assert.rejects(end(), { code: 'refused', message: /tiny.a was not stored/ });
  }
  await client.close();
});

test('ids, conditions and limits apply to each message', async (t) => {
  const client = await created(t, 'rules', { keepCount: 4, full: 'refuse' });
  const publish = (options, payload) => publishDurable(client, 'rules.a', payload, options);

  assert.deepEqual(await publish({ id: 'x' }), { seq: 1, duplicate: false, replicas: 1, disks: 1 });
  assert.equal((await publish({ id: 'x' })).duplicate, true);
  await assert.rejects(publish({ ifLast: 0 }), { code: 'wrong-revision', current: 1 });
  await assert.rejects(publish({ headers: { 'Nats-Expected-Last-Sequence': '7' } }), { code: 'wrong-revision' });
  assert.equal((await publish({ ifLast: 1, ifStreamLast: 1 })).seq, 2);

  const results = await Promise.allSettled([publish(), publish({}, new Uint8Array(2 << 20)), publish(), publish()]);
  assert.deepEqual(
    results.map(({ value, reason }) => value?.seq ?? reason.code),
    [3, 'invalid-argument', 4, 'refused'],
  );
});

test('a reader starts where it is told to', async (t) => {
  const client = await created(t, 'starts');
  for (const text of ['a1', 'b1', 'a2']) await publishDurable(client, `starts.${text[0]}`, text);
  const [first] = await stored(client, 'starts.>');

  for (const [from, expected] of [
    [first.position, ['b1', 'a2']],
    [3, ['a2']],
    ['last', ['b1', 'a2']],
    ['new', []],
    [first.time, ['a1', 'b1', 'a2']],
    [new Date(Date.now() + 60_000), []],
  ]) {
    assert.deepEqual(texts(await stored(client, 'starts.>', from)), expected);
  }
  assert.deepEqual(texts(await all(stream(client, 'starts').read({ filter: 'starts.a', follow: false }))), [
    'a1',
    'a2',
  ]);
  await assert.rejects(stored(client, 'starts.>', 5), { code: 'conflict' });
});

test('a resumed reader is told what retention has removed', async (t) => {
  const client = await created(t, 'short', { keepCount: 2 });
  for (const number of range(6)) await publishDurable(client, 'short.a', number);

  const events = await all(read(client, 'short.>', { from: '1', follow: false }).events());
  assert.deepEqual([texts(events), events[0].missed], [['lagged', '4', '5', 'caught-up'], 3]);

  const period = read(client, 'short.>', { from: new Date(Date.now() - 3_600_000), follow: false });
  assert.deepEqual([texts(await all(period.events())), period.missed], [['lagged', '4', '5', 'caught-up'], 1]);
});

test('a position is the id of an HTTP event, and does not fit a new stream of the same name', async (t) => {
  const client = await created(t, 'again');
  await publishDurable(client, 'again.a', 'old');
  const [old] = await stored(client, 'again.>');

  await node.sinew('stream', 'rm', 'again');
  await stream(client, 'again').create();
  await publishDurable(client, 'again.a', 'new');
  await assert.rejects(stored(client, 'again.>', old.position), { code: 'conflict' });

  const [{ position }] = await stored(client, 'again.>');
  const response = await fetch(`${node.http}/sub/again.a?from=first&follow=false`, {
    headers: { accept: 'text/event-stream' },
  });
  assert.match(await response.text(), new RegExp(`^id: ?${position}$`, 'm'));
  assert.deepEqual(await stored(client, 'again.>', position), []);
});

test('through broken connections and a crash, each message is stored and read once and in order', async (t) => {
  const link = await relay(t, node);
  const client = await created(t, 'faults', {}, link);
  const reading = take(read(client, 'faults.>'), 600);

  const writes = [];
  for (const round of range(6)) {
    await client.ready({ wait: true });
    link.dropsAnswers = round % 2 === 0;
    for (const index of range(100)) {
      writes.push(publishDurable(client, `faults.${index % 3}`, writes.length).catch(outcome));
    }

    await until(async () => (await stream(open(t, node), 'faults').info()).messages > 100 * round);
    if (round === 3) await node.stop().then(() => node.start());
    else link.cut();
    await Promise.all(writes);
  }

  assert.deepEqual(
    (await Promise.all(writes)).map(({ seq }) => seq - 1),
    range(600),
  );
  assert.deepEqual(texts(await reading), range(600).map(String));
});

test('an unanswered write has an unknown outcome, which can be awaited', async (t) => {
  const other = await created(t, 'doubt');
  const link = await relay(t, node);
  const client = open(t, link, { streamTimeout: 300 });
  await client.ready();

  link.dropsAnswers = true;
  const error = await publishDurable(client, 'doubt.a', 'sent').catch((thrown) => thrown);
  assert.deepEqual([error.code, error.executed], ['unknown-outcome', 'maybe']);

  link.isDown = true;
  link.cut();
  await until(() => client.status.get().state === 'reconnecting');
  await assert.rejects(publishDurable(client, 'doubt.a', 'unsent'), { code: 'unavailable', executed: 'no' });

  link.isDown = false;
  assert.equal((await outcome(error)).seq, 1);
  assert.deepEqual(texts(await stored(other, 'doubt.>')), ['sent']);
});

test('after a long sleep, a write that the store may have forgotten is not repeated', async (t) => {
  const other = await created(t, 'asleep');
  const link = await relay(t, node);
  const client = open(t, link);
  await client.ready();

  link.dropsAnswers = true;
  const write = publishDurable(client, 'asleep.a').catch(outcome);
  await take(read(other, 'asleep.a'), 1);
  const woken = Date.now() + 3_600_000;
  t.mock.method(Date, 'now', () => woken);
  link.cut();
  await assert.rejects(write, { code: 'unknown-outcome' });
});

test('closing waits for the writes, and ends the readers', async (t) => {
  const client = await created(t, 'parting');
  const loop = all(read(client, 'parting.never'));
  const write = publishDurable(client, 'parting.a');
  await client.close();
  assert.deepEqual([(await write).seq, await loop], [1, []]);
  await assert.rejects(publishDurable(client, 'parting.a'), { code: 'closed', executed: 'no' });
});

test('a bucket keeps values, with compare-and-set and a history', async (t) => {
  const config = bucket(open(t, node), 'config');
  await config.create({ keepLast: 5 });
  const [first, second] = await Promise.all([config.put('lamp.7', 'on'), config.put('lamp.7', { dim: 3 })]);
  await assert.rejects(config.put('lamp.7', 'off', { ifRevision: first }), { code: 'wrong-revision', current: second });
  await config.put('door', 'open', { ifRevision: 0 });

  const entry = await config.get('lamp.7');
  assert.deepEqual([entry.key, entry.json(), entry.revision], ['lamp.7', { dim: 3 }, second]);
  assert.deepEqual(
    (await config.entries()).map(({ key }) => key),
    ['door', 'lamp.7'],
  );

  assert.deepEqual([await config.keys(), await config.keys('lamp.*')], [['door', 'lamp.7'], ['lamp.7']]);

  await config.delete('lamp.7');
  assert.equal(await config.get('lamp.7'), undefined);
  assert.deepEqual(await config.keys(), ['door']);
  assert.deepEqual(
    (await config.history('lamp.7')).map(({ deleted }) => deleted),
    [false, false, true],
  );
  assert.deepEqual(texts(await take(config.watch().events(), 2)), ['open', 'caught-up']);
  await assert.rejects(config.put('a b', 1), { code: 'invalid-argument' });
  await assert.rejects(bucket(open(t, node), 'bulk').get('a'), /is a stream, not a bucket/);
});

test('the value of an entry keeps its type', async (t) => {
  const values = bucket(open(t, node), 'values');
  for (const value of ['42', 42, '', 'text', { a: [1] }, new Uint8Array([255])]) {
    await values.put('key', value);
    const entry = await values.get('key');
    assert.deepEqual([entry.value(), entry.headers], [value, {}]);
  }
});

test('a view follows its keys through an outage, and keeps its snapshot while nothing changes', async (t) => {
  const link = await relay(t, node);
  const settings = bucket(open(t, node), 'settings');
  await settings.put('ann.theme', 'dark');

  const view = bucket(open(t, link), 'settings').view('ann.>');
  assert.equal(view.get().state, 'loading');
  await until(() => view.get().state === 'live');
  const before = view.get();

  link.isDown = true;
  link.cut();
  await Promise.all([settings.delete('ann.theme'), settings.put('ann.font', 'serif'), settings.put('ben.font', 'x')]);
  assert.equal(view.get(), before);
  await until(() => view.get().state === 'stale');

  link.isDown = false;
  await until(() => view.get().state === 'live' && view.get().has('ann.font'));
  assert.deepEqual([[...view.get().keys()], before.get('ann.theme').text], [['ann.font'], 'dark']);
  await view.close();
  assert.equal(view.get().state, 'closed');
});

test('a view of a key that changes quickly stays live', async (t) => {
  const hot = bucket(open(t, node), 'hot');
  const view = hot.view();
  await until(() => view.get().state === 'live');

  const states = new Set();
  view.subscribe(({ state }) => states.add(state));
  await Promise.all(range(2000).map((number) => hot.put('key', String(number).padEnd(500))));
  await until(() => view.get().get('key')?.json() === 1999);
  assert.deepEqual([...states], ['live']);
});

test("every snapshot of a bucket's view keeps its entries, in the order in which their keys were added", async (t) => {
  const keys = bucket(open(t, node), 'snapshots');
  await keys.create({ keepLast: 50 });
  const view = keys.view();
  await until(() => view.get().state === 'live');

  const [below, model, snapshots] = [random(2), new Map(), []];
  for (const round of range(10)) {
    const writes = range(30).map((step) => {
      const [key, text] = [`key${below(40)}`, `${round}.${step}`];
      if (below(3) === 0) return (model.delete(key), keys.delete(key));
      return (model.set(key, text), keys.put(key, text));
    });
    model.set('round', `${round}`);
    await Promise.all([...writes, keys.put('round', `${round}`)]);
    await until(() => view.get().get('round')?.text === `${round}`);
    snapshots.push([view.get(), [...model]]);
  }

  await view.close();
  snapshots.push([view.get(), [...model]]);
  for (const [snapshot, expected] of snapshots) {
    const found = [...snapshot].map(([key, { text }]) => [key, text]);
    assert.deepEqual([snapshot.size, found], [expected.length, expected]);
  }
});

test('a snapshot reads like any map, and cannot be changed', async (t) => {
  const keys = bucket(open(t, node), 'map');
  for (const key of ['ann', 'ben']) await keys.put(key, key);
  const view = keys.view();
  await until(() => view.get().state === 'live');
  const snapshot = view.get();
  const [ann, ben] = snapshot.values();

  const visited = [];
  snapshot.forEach((...given) => visited.push(given));
  assert.deepEqual(visited, [
    [ann, 'ann', snapshot],
    [ben, 'ben', snapshot],
  ]);
  assert.deepEqual(Object.fromEntries(snapshot), { ann, ben });
  assert.deepEqual([snapshot.has('ann'), snapshot.has('eve'), snapshot.get(undefined)], [true, false, undefined]);
  assert.equal(new Map(snapshot).get('ben'), ben);
  assert.match(inspect(snapshot), /^Map\(2\) .*'ann' => .*state: 'live'/s);

  assert.ok(snapshot instanceof Map);
  for (const method of ['set', 'delete', 'clear']) assert.throws(() => snapshot[method]('ann'), TypeError);
});

test('a write with an unknown option is refused, because that may be a condition', async (t) => {
  const client = await created(t, 'strict');
  const [keys, jobs] = [bucket(client, 'strict-keys'), queue(client, 'strict-jobs')];

  for (const write of [
    () => publishDurable(client, 'strict.a', 1, { ifRevision: 7 }),
    () => keys.put('key', 1, { if_revision: 7 }),
    () => keys.delete('key', { ifLast: 7 }),
    () => jobs.push(1, { ttl: 1000 }),
    async () => transaction(client).delete(keys, 'key', { ttl: 1000 }),
  ]) {
    await assert.rejects(write, { code: 'invalid-argument', message: /an option is one of/ });
  }
  assert.equal(await keys.put('key', 1, { signal: new AbortController().signal }), 1);
});
