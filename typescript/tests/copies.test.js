// Several copies of the built package in one process, as the bundles of a Next.js server have them.

import assert from 'node:assert/strict';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { BUILD } from '../dist/copies.js';
import { all, Node, open, path, range, relay, take, until } from './nodes.js';

const TRACE = { traceparent: '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01' };

async function load(name, build = BUILD) {
  cpSync(new URL('../dist', import.meta.url), path(name), { recursive: true });
  writeFileSync(path(`${name}/package.json`), '{ "type": "module" }');

  const stamped = path(`${name}/copies.js`);
  writeFileSync(stamped, readFileSync(stamped, 'utf8').replace(BUILD, build));

  const entry = (file) => import(pathToFileURL(path(`${name}/${file}`)));
  return { ...(await entry('index.js')), ...(await entry('store.js')) };
}

// `open` makes its clients with a further copy.
const [page, route, later] = [await load('page'), await load('route'), await load('later', '9.0.0+00000000')];
const node = await new Node().start();

function caught(promise) {
  return promise.then(assert.fail, (error) => error);
}

test('the writes of all copies are stored', async (t) => {
  const client = open(t, node);
  const keys = range(6).map(String);
  for (const key of keys) await [page, route][key % 2].bucket(client, 'notes').put(key, 'text');
  assert.deepEqual(await page.bucket(open(t, node), 'notes').keys(), keys);
});

test('all copies serve, announce, look up and view through one client, and share its hooks', async (t) => {
  const client = open(t, node);
  const hooked = [];
  const watches = [];
  const views = [];

  for (const [name, copy] of Object.entries({ page, route })) {
    const hook = (procedure, _, next) => (hooked.push(`${name} ${procedure}`), next());
    copy.wrapCalls(client, hook);
    copy.wrapHandlers(client, hook);
    watches.push(copy.watchServices(client, 'room.'));
    views.push(copy.presence(client, 'room.', { byName: true }));
    await copy.serve(client, `name.${name}`, () => name);
    await copy.announce(client, `room.${name}`);
  }

  for (const name of ['page', 'route']) {
    assert.equal(await client.call(`name.${name}`), name);
    assert.deepEqual(
      hooked.splice(0),
      ['page', 'route', 'page', 'route'].map((owner) => `${owner} name.${name}`),
    );
  }
  for (const found of await Promise.all([page.lookup(client, 'room.route'), route.lookup(client, 'room.page')])) {
    assert.equal(found.length, 1);
  }
  for (const watch of watches) assert.equal((await take(watch, 1))[0].name, 'room.page');
  await until(() => views.every((view) => view.get().size === 2));
});

test('a weight reaches the procedures of all copies', async (t) => {
  const client = open(t, node);
  for (const copy of [page, route]) await copy.serve(client, 'weighed', () => 1, { version: '1' });
  await node.sinew('svc', 'weight', 'weighed', '7', '--for-version', '1');

  const weights = (await page.lookup(client, 'weighed')).map(({ metadata }) => metadata.$weight);
  assert.deepEqual([...new Set(weights)], ['7']);
});

test('copies of all versions recognise errors, replies and payloads', async (t) => {
  const client = open(t, node);
  await page.serve(client, 'missing', () => Promise.reject(new later.AppError(404, 'no such user')));
  await page.serve(client, 'reply', () => new later.Reply('42', { kind: 'late' }));
  await page.serve(client, 'echo', (request) => request);

  const [own, other] = [await caught(client.call('missing')), await caught(client.call('nobody'))];
  assert.equal(own.appCode, 404);
  for (const { AppError, SinewError } of [page, route, later]) {
    const kinds = [own, other, new Error(), null, 'text'].map((it) => [
      it instanceof SinewError,
      it instanceof AppError,
    ]);
    assert.deepEqual(kinds, [[true, true], [true, false], ...Array(3).fill([false, false])]);
  }

  const reply = await client.call('reply', 1, { raw: true });
  assert.deepEqual([reply.value(), reply.headers], ['42', { kind: 'late' }]);

  const foreign = later.connect({ servers: node.url, WebSocket: client.internals.connection.config.WebSocket });
  t.after(() => foreign.close());
  assert.equal(await foreign.call('echo', reply), '42');
});

test('a subclass of an error recognises only its own objects', () => {
  class NotFound extends page.AppError {}
  assert.ok(new NotFound(404) instanceof NotFound && new NotFound(404) instanceof route.AppError);
  assert.ok(!(new page.AppError(404) instanceof NotFound));
});

test('a handler of one copy passes on its trace, and knows the errors of nested calls', async (t) => {
  const client = open(t, node);
  await page.serve(client, 'inner', ({ headers }) => headers);
  await route.serve(client, 'outer', () => client.call('inner'));
  assert.deepEqual(await client.call('outer', 1, { headers: TRACE }), TRACE);

  await page.serve(client, 'stock', () => Promise.reject(new page.AppError(409)));
  await route.serve(client, 'order', () => client.call('stock'));
  await assert.rejects(client.call('order'), { appCode: 409 });
  assert.match(client.warnings[0].message, /order has passed on an error of stock/);
});

test('a job is retried, given up and finished by another copy', async (t) => {
  const client = open(t, node);
  const jobs = page.queue(client, 'shared');
  await jobs.push('hopeless');
  await jobs.push('late');

  const attempts = [];
  const handler = async (job) => {
    attempts.push(job.text);
    if (job.text === 'hopeless') throw new later.GiveUp();
    if (job.deliveries === 1) throw new later.Retry(0);
    await route.transaction(client).put('done', 'late', 'yes').finish(job).commit();
  };
  await jobs.run(handler, { maxJobs: 3, concurrency: 1 });

  assert.deepEqual(attempts.sort(), ['hopeless', 'late', 'late']);
  assert.deepEqual(await page.bucket(client, 'done').keys(), ['late']);
  assert.equal(client.warnings.length, 1);
  assert.equal((await all(page.read(client, '$dead.shared.>', { follow: false }))).length, 1);
});

test('another copy awaits the outcome of an unanswered write', async (t) => {
  const link = await relay(t, node);
  await page.stream(open(t, node), 'doubt').create();
  const client = open(t, link, { streamTimeout: 300 });
  await client.ready();

  link.dropsAnswers = true;
  const error = await caught(page.publishDurable(client, 'doubt.a', 'sent'));
  assert.equal(error.code, 'unknown-outcome');

  link.cut();
  assert.equal((await route.outcome(error)).seq, 1);
});

test('a client of another build is refused with both versions', async (t) => {
  const client = open(t, node);
  const { version } = JSON.parse(readFileSync(new URL('../package.json', import.meta.url)));
  assert.equal(BUILD.replace(/\+[\da-f]{8}$/, ''), version);

  const versions = `the client is from sinew ${BUILD}, but this function is from sinew 9.0.0+00000000`;
  const refusal = { code: 'invalid-argument', message: `${versions}: install only one version` };
  assert.throws(() => later.bucket(client, 'notes'), refusal);
  assert.throws(() => later.disconnect(client), refusal);
  await assert.rejects(later.serve(client, 'refused', assert.fail), refusal);
  assert.throws(() => page.bucket('notes'), { message: /the first argument must be the client/ });
});
