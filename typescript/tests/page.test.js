// The events and the slow timers of a page, without a browser. tests/browser has the same in Chromium.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lookupReport, serve } from 'sinew';
import { bucket, outcome, publishDurable, stream } from 'sinew/store';
import { Node, open, relay, take, texts, until } from './nodes.js';

const node = await new Node().start();
const page = new EventTarget();
globalThis.addEventListener = page.addEventListener.bind(page);

test('a page in the back/forward cache has no connection, and is told of the gap', async (t) => {
  const client = open(t, node);
  const events = client.subscribe('news').events();
  await serve(client, 'tab', () => 'shown');

  page.dispatchEvent(new Event('pagehide'));
  const other = open(t, node);
  await until(async () => (await lookupReport(other, 'tab')).providers.length === 0);
  assert.equal(client.status.get().state, 'reconnecting');

  page.dispatchEvent(new Event('pageshow'));
  assert.deepEqual(texts(await take(events, 1)), ['resumed']);
  assert.equal(await other.call('tab', 0, { patient: true }), 'shown');
});

test('what a page writes while it is left arrives, without any answer of the node', async (t) => {
  // This client is outside the page.
  const listening = t.mock.method(globalThis, 'addEventListener', () => {});
  const other = open(t, node);
  listening.mock.restore();

  const drafts = bucket(other, 'drafts').watch();
  const farewells = other.subscribe('farewell');
  await Promise.all([drafts.ready(), farewells.ready()]);

  // Ordinarily a write waits for the lookup of its bucket, and after a reconnect also for the write before it.
  const link = await relay(t, node);
  const client = open(t, link);
  await stream(client, 'used').create();
  const first = client.status.get();
  link.cut();
  await until(() => client.status.get() !== first && client.status.get().state === 'connected');

  let revisions;
  const save = () => {
    void client.publish('farewell', 'bye');
    revisions = ['title', 'text'].map((key) => bucket(client, 'drafts').put(key, key).catch(outcome));
  };
  link.dropsAnswers = true;
  page.addEventListener('pagehide', save, { once: true });
  page.dispatchEvent(new Event('pagehide'));
  assert.deepEqual(texts([...(await take(farewells, 1)), ...(await take(drafts, 2))]), ['bye', 'title', 'text']);

  await until(() => client.status.get().state === 'reconnecting');
  page.dispatchEvent(new Event('pageshow'));
  assert.deepEqual(await Promise.all(revisions), [1, 2]);
});

test('a page that leaves with an unanswered write has the store remember that write', async (t) => {
  const link = await relay(t, node);
  const client = open(t, link);
  await stream(client, 'left').create();
  const send = t.mock.method(client.internals.connection.link, 'send');

  link.dropsAnswers = true;
  const write = publishDurable(client, 'left.a').catch(outcome);
  page.dispatchEvent(new Event('pagehide'));
  await until(() => client.status.get().state === 'reconnecting');

  // After the reason 'Closed', a page that returns a minute later would store its message again.
  const goodbye = send.mock.calls.map((call) => call.arguments[0]).find(({ type }) => type === 'Goodbye');
  assert.equal(goodbye.reason.type, 'Replaced');

  page.dispatchEvent(new Event('pageshow'));
  assert.equal((await write).seq, 1);
});

test('going online ends the pause between two attempts', async (t) => {
  const link = Object.assign(await relay(t, node), { isDown: true });
  const client = open(t, link, { minReconnectDelay: 3_600_000, maxReconnectDelay: 3_600_000 });
  await assert.rejects(client.ready());

  link.isDown = false;
  page.dispatchEvent(new Event('online'));
  await client.ready();
});

test('messages, calls and the renewal of leases need no timer', async (t) => {
  const quick = await new Node('--set', 'limits.lease_min=1s').start();
  const { setTimeout } = globalThis;
  t.mock.method(globalThis, 'setTimeout', () => undefined);
  const client = open(t, quick);
  const served = await serve(client, 'hidden', () => 'awake', { ttl: 1500 });
  const subscription = client.subscribe('tick');

  for (const end = Date.now() + 2500; Date.now() < end;) {
    await client.publish('tick');
    await take(subscription, 1);
    assert.equal(await client.call('hidden'), 'awake');
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
  assert.ok(served.isAnnounced);
});

test('a program that was frozen does not take its node for dead', async (t) => {
  const client = open(t, node, { connectTimeout: 400 });
  await client.ready({ wait: true });
  const status = client.status.get();

  // The probe is unanswered when the freeze begins.
  page.dispatchEvent(new Event('online'));
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1600);
  await client.flush();
  assert.equal(client.status.get(), status);
});
