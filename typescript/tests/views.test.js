// Live views on real nodes. What a real node rarely does is in view-rules.test.js.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { describe, test } from 'node:test';
import { announce, lookup, presence, retained, serve } from 'sinew';
import { bucket, queue } from 'sinew/store';
import { all, latch, Node, open, range, relay, take, until } from './nodes.js';

const node = await new Node().start();

const RETAIN = { retain: true };

async function complete(view) {
  await view.waitComplete();
  return view;
}

function summary({ type, entry }) {
  return entry ? `${type} ${entry.name ?? entry.topic}` : type;
}

async function next(changes, count = 1) {
  return (await take(changes, count)).map(summary);
}

/** The next changes of entries, without those of completeness. */
async function nextEntries(changes, count = 1) {
  const found = [];
  while (found.length < count) found.push(...(await take(changes, 1)).filter(({ entry }) => entry));
  return found.map(summary);
}

function namesOf(view) {
  return [...view.get().values()].map(({ name }) => name);
}

function textsOf(view) {
  return Object.fromEntries([...view.get()].map(([topic, message]) => [topic, message.text]));
}

function breakDown(network) {
  network.isDown = true;
  network.cut();
}

// Several tests wait for the grace of 6 s, so they run side by side.
describe('a view of presence', { concurrency: true }, () => {
  test('shows joins, updates and leaves', async (t) => {
    const [watcher, ann, ben] = range(3).map(() => open(t, node));
    const present = await announce(ben, 'hall.ben');
    await announce(ben, 'hallway.ben');

    const room = presence(watcher, 'hall.');
    assert.equal(room.get().state, 'loading');
    await room.waitComplete();

    const first = room.get();
    const changes = room.changes();
    const me = await announce(ann, 'hall.ann', { about: 'Ann', metadata: { typing: 'no', mood: 'good' } });
    const [joined] = await take(changes, 1);
    const [{ instance }] = await lookup(watcher, 'hall.ann');
    const metadata = { about: 'Ann', typing: 'no', mood: 'good' };

    assert.equal(joined.type, 'added');
    assert.deepEqual(joined.entry, { name: 'hall.ann', provider: ann.id, instance, metadata, login: undefined });
    assert.equal(room.get().get(joined.key), joined.entry);
    assert.deepEqual(namesOf(room), ['hall.ann', 'hall.ben']);
    assert.equal(first.size, 1);

    await me.update({ typing: 'yes' });
    const [updated] = await take(changes, 1);
    assert.deepEqual([updated.type, updated.key], ['updated', joined.key]);
    assert.deepEqual(updated.entry.metadata, { about: 'Ann', typing: 'yes' });

    await present.close();
    assert.deepEqual(await next(changes), ['removed hall.ben']);
    assert.deepEqual(namesOf(room), ['hall.ann']);
  });

  test('by name joins with the first instance, and leaves with the last', async (t) => {
    const watcher = open(t, node);
    const byName = await complete(presence(watcher, 'tabs.', { byName: true }));
    const byInstance = await complete(presence(watcher, 'tabs.'));
    const changes = byName.changes();

    const first = await announce(open(t, node), 'tabs.ann', { metadata: { tab: '1' } });
    assert.deepEqual(await next(changes), ['added tabs.ann']);

    const second = await announce(open(t, node), 'tabs.ann', { metadata: { tab: '2' } });
    assert.deepEqual(await next(changes), ['updated tabs.ann']);
    assert.equal(byName.get().get('tabs.ann').metadata.tab, '2');
    await until(() => byInstance.get().size === 2);

    await second.close();
    assert.deepEqual(await next(changes), ['updated tabs.ann']);
    assert.equal(byName.get().get('tabs.ann').metadata.tab, '1');

    await first.close();
    assert.deepEqual(await next(changes), ['removed tabs.ann']);
  });

  test('shows no leave for a client that reconnects', async (t) => {
    const [brief, final] = await Promise.all([relay(t, node), relay(t, node)]);
    const ann = open(t, brief);
    await announce(ann, 'cut.ann');
    await announce(open(t, final), 'cut.ben');
    const changes = (await complete(presence(open(t, node), 'cut.'))).changes();

    // Ben's connection ends later, so Ann would leave before him.
    breakDown(brief);
    await until(() => ann.status.get().state === 'reconnecting');
    brief.isDown = false;
    breakDown(final);

    assert.deepEqual(await next(changes), ['removed cut.ben']);
  });

  test('keeps its entries while it is disconnected, and then shows only the differences', async (t) => {
    const others = open(t, node);
    const [, ben, eve] = await Promise.all(['ann', 'ben', 'eve'].map((name) => announce(others, `away.${name}`)));
    const network = await relay(t, node);
    const room = await complete(presence(open(t, network), 'away.', { byName: true }));
    const changes = room.changes();
    const ann = room.get().get('away.ann');

    breakDown(network);
    assert.deepEqual(await next(changes), ['incomplete']);
    await Promise.all([ben.update({ typing: 'yes' }), eve.close(), announce(others, 'away.dan')]);
    assert.deepEqual([room.get().state, ...namesOf(room)], ['stale', 'away.ann', 'away.ben', 'away.eve']);

    network.isDown = false;
    assert.deepEqual((await next(changes, 2)).sort(), ['added away.dan', 'updated away.ben']);
    assert.deepEqual(await next(changes, 2), ['complete', 'removed away.eve']);
    assert.equal(room.get().get('away.ann'), ann);
  });

  test('shows no leave when a node drains and its clients move', async (t) => {
    const staying = await new Node().start();
    const draining = await new Node('--bootstrap', staying.mesh).start();
    const [ann, moved] = range(2).map(() => open(t, [draining, staying]));
    const network = await relay(t, staying);
    await announce(ann, 'drain.ann');
    await announce(open(t, network), 'drain.ben');

    const rooms = [moved, open(t, staying)].map((client) => presence(client, 'drain.'));
    await until(() => rooms.every((room) => room.get().size === 2));
    assert.ok([ann, moved].every((client) => client.status.get().node === draining.id));
    const leaves = rooms.map((room) => nextEntries(room.changes()));

    await draining.stop('SIGTERM');
    await until(() => [ann, moved].every((client) => client.status.get().node === staying.id));
    await Promise.all(rooms.map(complete));

    // Ben leaves after the grace, so Ann would leave before him.
    breakDown(network);
    assert.deepEqual(await Promise.all(leaves), [['removed drain.ben'], ['removed drain.ben']]);
    assert.deepEqual(rooms.map(namesOf), [['drain.ann'], ['drain.ann']]);
  });

  test('shows the last of many updates, and one that was made while disconnected', async (t) => {
    const network = await relay(t, node);
    const me = await announce(open(t, network), 'busy.ann');
    const watcher = open(t, node);
    const room = await complete(presence(watcher, 'busy.', { byName: true }));

    await Promise.all(range(5000).map((count) => me.update({ count: String(count) })));
    assert.deepEqual((await lookup(watcher, 'busy.ann'))[0].metadata, { count: '4999' });
    await until(() => room.get().get('busy.ann').metadata.count === '4999');

    breakDown(network);
    await until(() => !me.isAnnounced);
    await me.update({ count: 'offline' });
    network.isDown = false;
    await until(() => room.get().get('busy.ann')?.metadata.count === 'offline');
  });
});

describe('a view of retained values', { concurrency: true }, () => {
  test('shows values, updates and deletions, and no other messages', async (t) => {
    const writer = open(t, node);
    await writer.publishReported('config.limit', 80, { ...RETAIN, headers: { unit: '%' }, id: 'first' });
    await writer.publishReported('other.limit', 1, RETAIN);

    const config = await complete(retained(open(t, node), 'config.>'));
    const changes = config.changes();
    const limit = config.get().get('config.limit');
    const [delivered] = await take(writer.subscribe('config.limit', { lastValues: true }), 1);
    for (const field of ['topic', 'payload', 'headers', 'id', 'publisher', 'seq', 'retained']) {
      assert.deepEqual(limit[field], delivered[field], field);
    }
    assert.deepEqual([limit.json(), limit.publisher], [80, writer.id]);

    await writer.publish('config.passing', 'not retained');
    await writer.publish('config.colour', 'red', RETAIN);
    assert.deepEqual(await next(changes), ['added config.colour']);
    assert.deepEqual([...config.get().keys()], ['config.colour', 'config.limit']);

    await writer.publish('config.limit', 90, RETAIN);
    assert.deepEqual(await next(changes), ['updated config.limit']);

    await assert.rejects(writer.publish('config.limit', '', RETAIN), { code: 'invalid-argument' });
    await writer.publish('config.colour', undefined, RETAIN);
    assert.deepEqual(await next(changes), ['removed config.colour']);
    assert.deepEqual(textsOf(config), { 'config.limit': '90' });
  });

  test('puts large values together from their parts', async (t) => {
    const client = open(t, node);
    const values = [4088, 4089, 70_000, 900_000].map((length) => new Uint8Array(randomBytes(length)));
    const publishAll = (prefix) =>
      Promise.all(values.map((value, index) => client.publishReported(`${prefix}.${index}`, value, RETAIN)));

    await publishAll('large.listed');
    const view = await complete(retained(client, 'large.>'));
    await publishAll('large.new');
    await until(() => view.get().size === 2 * values.length);

    for (const [topic, { payload }] of view.get())
      assert.equal(Buffer.compare(payload, values[topic.at(-1)]), 0, topic);
  });

  test('has a long first list in its first snapshot', async (t) => {
    const client = open(t, node);
    for (const number of range(3000)) await client.publish(`many.${number}`, number, RETAIN);
    await client.flush();

    const view = retained(client, 'many.*');
    const sizes = new Set();
    view.subscribe(({ size }) => sizes.add(size));
    await view.waitComplete();
    assert.deepEqual([...sizes], [0, 3000]);
  });

  test('reloads after a reconnect, and shows only the differences', async (t) => {
    const writer = open(t, node);
    const set = (key, value) => writer.publishReported(`reload.${key}`, value, RETAIN);
    await Promise.all(['same', 'changed', 'deleted'].map((key) => set(key, 'old')));

    const network = await relay(t, node);
    const view = await complete(retained(open(t, network), 'reload.*'));
    const changes = view.changes();
    breakDown(network);
    assert.deepEqual(await next(changes), ['incomplete']);

    await Promise.all([set('changed', 'new'), set('deleted', undefined), set('fresh', 'new')]);
    assert.equal(view.get().size, 3);
    network.isDown = false;

    const expected = ['added reload.fresh', 'removed reload.deleted', 'updated reload.changed'];
    assert.deepEqual((await next(changes, 3)).sort(), expected);
    assert.deepEqual(await next(changes), ['complete']);
    assert.deepEqual(textsOf(view), { 'reload.changed': 'new', 'reload.fresh': 'new', 'reload.same': 'old' });
  });

  test('shows no difference after a move to another node', async (t) => {
    const staying = await new Node().start();
    const draining = await new Node('--bootstrap', staying.mesh).start();
    const writer = open(t, staying);
    await writer.publishReported('moved.same', 'a', RETAIN);

    const client = open(t, [draining, staying]);
    const view = retained(client, 'moved.*');
    await until(() => view.get().size === 1);
    assert.equal(client.status.get().node, draining.id);
    const first = nextEntries(view.changes());

    await draining.stop('SIGTERM');
    await until(() => client.status.get().node === staying.id);
    await view.waitComplete();
    await writer.publish('moved.later', 'b', RETAIN);
    assert.deepEqual(await first, ['added moved.later']);
  });
});

test('a view drops a value that expires', async (t) => {
  const client = open(t, node);
  const view = await complete(retained(client, 'brief.*'));
  const changes = view.changes();

  await client.publish('brief.lasting', 'a', RETAIN);
  await client.publish('brief.expiring', 'b', { ...RETAIN, ttl: 4000 });
  assert.deepEqual((await next(changes, 2)).sort(), ['added brief.expiring', 'added brief.lasting']);
  assert.deepEqual(await next(changes), ['removed brief.expiring']);
  assert.deepEqual(textsOf(view), { 'brief.lasting': 'a' });
});

test('a view ends by its signal or with its client, and keeps its entries', async (t) => {
  const client = open(t, node);
  await client.publishReported('ending.a', 'a', RETAIN);

  const unmounted = new AbortController();
  const signalled = await complete(retained(client, 'ending.*', { signal: unmounted.signal }));
  const other = await complete(retained(client, 'ending.*'));
  const loop = all(signalled.changes());
  unmounted.abort();
  assert.deepEqual(await loop, []);

  // The end of a loop is not the end of its view.
  await other.changes().return();
  await client.publish('ending.b', 'b', RETAIN);
  await until(() => other.get().size === 2);
  await client.close();

  const states = [signalled, other].map(({ get }) => [get().state, get().size, get().error]);
  assert.deepEqual(states, [
    ['closed', 1, undefined],
    ['closed', 2, undefined],
  ]);
  await assert.rejects(other.waitComplete(), { code: 'closed' });
  await assert.rejects(presence(client).ready(), { code: 'closed' });
  assert.deepEqual(client.warnings, []);
});

for (const kind of ['call', 'job']) {
  test(`the handler of a ${kind} can use its client while that closes`, async (t) => {
    const [caller, worker] = range(2).map(() => open(t, node, { closeTimeout: 60_000 }));
    const name = `deploy.${kind}`;
    const me = await announce(worker, `${name}.agent`, { metadata: { state: 'busy' } });
    const room = await complete(presence(caller, `${name}.`));
    await serve(caller, `bank.${kind}`, () => 'paid');

    const [began, go] = [latch(), latch()];
    const handler = async () => {
      began.resolve();
      await go;
      await me.update({ state: 'idle' });
      await until(() => [...room.get().values()][0].metadata.state === 'idle');
      await worker.publishReported(name);
      await bucket(worker, 'deploys').put(kind, await worker.call(`bank.${kind}`));
    };

    const serving = await serve(worker, name, handler);
    if (kind === 'job') await queue(caller, 'deploying').push();
    const working =
      kind === 'job' ? queue(worker, 'deploying').run(handler) : caller.call(name, 0, { timeout: 60_000 });
    await began;

    const closing = worker.close();
    await serving.waitClosed();
    go.resolve();
    await Promise.all([working, closing]);
    assert.equal((await bucket(caller, 'deploys').get(kind)).text, 'paid');

    // The announcement was withdrawn, so it leaves without the grace of a lost connection.
    await me.waitClosed();
    await until(() => room.get().size === 0);
  });
}

test('a view that the node refuses says why, and a closed view makes room', async (t) => {
  const client = open(t, node);
  const views = await Promise.all(range(256).map((number) => complete(retained(client, `limit.${number}`))));

  const refused = retained(client, 'limit.more');
  const error = { code: 'refused', message: /max_watches/ };
  await Promise.all([assert.rejects(refused.ready(), error), assert.rejects(all(refused.changes()), error)]);
  assert.deepEqual([refused.get().state, refused.get().error.code], ['closed', 'refused']);
  assert.match(client.warnings[0].message, /the view of limit.more has ended/);

  await views[0].close();
  await retained(client, 'limit.more').ready();
});

test('invalid arguments are refused, and harm nothing', async (t) => {
  const client = open(t, node);
  const invalid = { code: 'invalid-argument' };
  assert.throws(() => retained(client, 'a..b'), invalid);
  assert.throws(() => presence(client, 'a\n'), invalid);
  assert.throws(() => presence(client, 'a.', { by_name: true }), invalid);

  const me = await announce(client, 'invalid.ann', { metadata: new Map([['typing', 'no']]) });
  await assert.rejects(me.update({ typing: true }), invalid);
  await assert.rejects(me.update('typing'), invalid);
  await assert.rejects(me.update(), invalid);
  await assert.rejects(me.update({ typing: 'x'.repeat(5000) }), invalid);
  await assert.rejects((await serve(client, 'invalid.procedure', () => 1)).update({}), invalid);
  assert.deepEqual((await lookup(client, 'invalid.ann'))[0].metadata, { typing: 'no' });

  await me.close();
  await assert.rejects(me.update({}), { code: 'closed' });
});
