// What happens to the page, in this order. After each step, `isWhole` checks everything that the page has received.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { lookupReport, settle } from 'sinew';
import { bucket, publishDurable } from 'sinew/store';
import { pause } from '../mesh.js';
import { TOKEN_SECS } from './site.js';

const FREEZE_MS = 60_000;
const PATIENCE_MS = 60_000;

/** The slow readers are sent 16 MiB each, and the page may grow by a quarter of that. */
const BULK = { messages: 1024, bytes: 16 << 10, mostGrowth: 4 << 20 };

async function eventually(what, condition) {
  for (const end = Date.now() + PATIENCE_MS; !(await condition()); await pause(100)) {
    assert.ok(Date.now() < end, `timed out waiting for ${what}`);
  }
}

/** A page that is being replaced has no context for a moment. */
const holds = (tab, expression) => eventually(expression, () => tab.run(expression).catch(() => false));
const isNumber = (item) => typeof item === 'number';
const range = (count) => Array.from({ length: count }, (_, index) => index);
const connections = (tab) => tab.run(`seen.statuses.filter(({ state }) => state === 'connected').length`);

function assertOnceInOrder(stored) {
  const numbers = stored.filter(isNumber);
  assert.deepEqual(numbers, range(numbers.length), 'each stored message comes once and in order');
  assert.ok(!stored.some(({ type }) => type === 'lagged'), 'no stored message is reported as missed');
}

/** Returns how many gaps there are. A notice must stand where the messages are missing, and a count must be exact. */
function assertGapsAreTold(live) {
  let last;
  let notices = [];
  let gaps = 0;

  for (const item of live) {
    if (!isNumber(item)) {
      notices.push(item);
      continue;
    }

    const missing = item - (last ?? item - 1) - 1;
    const counted = notices.reduce((sum, { missed = 0 }) => sum + missed, 0);
    const isTold = notices.some(({ type }) => type === 'resumed') ? counted <= missing : counted === missing;
    assert.ok(missing >= 0 && isTold, `the live message ${item} follows ${last} with the notices ${JSON.stringify(notices)}`);

    gaps += Number(missing > 0);
    last = item;
    notices = [];
  }
  return gaps;
}

/** Waits for a tick that is yet to be sent. */
async function catchUp({ tab, backend }, holder) {
  const wanted = backend.ticks + 1;
  await holds(tab, `[${holder}.stored, ${holder}.live].every((list) => list.some((item) => item >= ${wanted}))`);

  const { stored, live } = await tab.run(`({ stored: ${holder}.stored, live: ${holder}.live })`);
  assertOnceInOrder(stored);
  return { stored: stored.filter(isNumber).length, gaps: assertGapsAreTold(live) };
}

export async function isWhole(world) {
  const counts = await catchUp(world, 'seen');
  assert.equal(await world.tab.run(`client.call('shop.whoami', undefined, { patient: true })`), 'shop:anna');
  assert.deepEqual(world.tab.uncaught, []);
  return counts;
}

/** For a step that is only a test if live messages get lost. */
async function withGap(world, happen) {
  const before = await isWhole(world);
  await happen();
  assert.ok((await isWhole(world)).gaps > before.gaps, 'live messages were lost');
}

/** Leaves the page for the back/forward cache, checks that its writes in these events arrive once, and returns. */
async function leaveWithDrafts({ tab, origin, get, backend }, name, events) {
  const drafts = bucket(backend.client, 'drafts');
  const farewells = backend.client.subscribe(`left.${name}.>`);
  await settle(backend.client);

  const heard = [];
  const hearing = (async () => {
    for await (const { topic } of farewells) heard.push(topic);
  })();

  const restorations = await tab.run(`seen.lifecycle.filter((event) => event === 'restored').length`);
  await tab.run(`saveOnLeaving('${name}')`);
  await tab.send('Page.navigate', { url: `${origin}/elsewhere` });
  await eventually('the farewells', () => heard.length === events.length);
  await eventually('the drafts', async () => (await drafts.entries(`${name}.>`)).length === events.length);
  await eventually('the page to disconnect', async () => (await get('/clients?q=page')).clients.length === 0);

  await farewells.close();
  await hearing;

  // The page repeats its unanswered writes before this one.
  await holds(tab, `document.title === 'Elsewhere'`);
  await tab.run('setTimeout(() => history.back())');
  await holds(tab, `seen.lifecycle.filter((event) => event === 'restored').length > ${restorations}`);
  await tab.run(`bucket(client, 'drafts').put('returned', '${name}')`);
  for (const event of events) assert.equal((await drafts.history(`${name}.${event}`)).length, 1);
}

export const STEPS = {
  async 'the token is renewed on the open connection'({ tab, address }) {
    await tab.send('Page.navigate', { url: address });
    await holds(tab, `client.status.get().state === 'connected'`);

    await pause((TOKEN_SECS + 3) * 1000);
    assert.equal(await connections(tab), 1);
  },

  'the page is frozen for a minute': (world) =>
    withGap(world, async () => {
      const { tab } = world;
      await tab.send('Page.setWebLifecycleState', { state: 'frozen' });
      await pause(FREEZE_MS + 1000);
      await tab.send('Page.setWebLifecycleState', { state: 'active' });

      // The page stays hidden, so it must recover with slow timers.
      await holds(tab, `document.hidden && seen.lifecycle.includes('frozen') && seen.longestPause >= ${FREEZE_MS}`);
    }),

  'the page goes offline': (world) =>
    withGap(world, async () => {
      const { tab, backend } = world;
      const setOffline = (offline) => tab.send('Network.emulateNetworkConditions', { offline, latency: 0, downloadThroughput: -1, uploadThroughput: -1 });
      await setOffline(true);
      await holds(tab, `!navigator.onLine && client.status.get().state === 'reconnecting'`);

      const failure = await tab.run(`client.call('shop.whoami', undefined, { timeout: 1000 }).catch((error) => error.executed)`);
      assert.equal(failure, 'no');

      const { ticks } = backend;
      await eventually('further ticks', () => backend.ticks > ticks + 5);
      await setOffline(false);
    }),

  async 'its node is drained'(world) {
    const { tab, mesh, store, startNode } = world;
    const { node } = await tab.run('client.status.get()');
    const [number, { child }] = [...mesh.nodes].find(([, { id }]) => id === node);
    await eventually('three replicas', async () => (await store()).replicas.filter(({ role }) => /leader|follower/.test(role)).length === 3);

    child.kill('SIGTERM');
    await once(child, 'exit');
    await isWhole(world);
    assert.notEqual(await tab.run('client.status.get().node'), node);

    await startNode(number);
  },

  'its token expires': (world) =>
    withGap(world, async () => {
      const { tab, issuer, backend } = world;
      issuer.isStuck = true;
      await holds(tab, `/cannot connect.*expired/.test(client.status.get().error?.message)`);

      const { ticks } = backend;
      await eventually('further ticks', () => backend.ticks > ticks + 5);
      issuer.isStuck = false;
    }),

  'it returns from the back/forward cache': (world) =>
    withGap(world, async () => {
      const { tab, origin, get, backend } = world;
      await tab.send('Page.bringToFront');
      await tab.send('Page.navigate', { url: `${origin}/elsewhere` });
      await holds(tab, `document.title === 'Elsewhere'`);
      await eventually('the page to disconnect', async () => (await get('/clients?q=page')).clients.length === 0);

      const { ticks } = backend;
      await eventually('further ticks', () => backend.ticks > ticks + 5);
      await tab.run('setTimeout(() => history.back())');
      await holds(tab, `seen.lifecycle.includes('restored')`);
    }),

  async 'it saves drafts while it is left'(world) {
    const { tab } = world;

    // The page has been hidden since it was frozen, so leaving it changes no visibility.
    await holds(tab, 'document.hidden');
    await leaveWithDrafts(world, 'hidden', ['pagehide']);

    await tab.send('Emulation.setFocusEmulationEnabled', { enabled: true });
    await holds(tab, '!document.hidden');
    await leaveWithDrafts(world, 'visible', ['pagehide', 'visibilitychange']);
    await tab.send('Emulation.setFocusEmulationEnabled', { enabled: false });
  },

  async 'a component mounts twice'(world) {
    const { tab, backend, get } = world;
    const providers = async () => (await lookupReport(backend.client, 'tab.title')).providers.length;
    const clients = async () => (await get('/clients?q=component')).clients.length;

    for (const shared of [true, false]) {
      // As in React's strict mode, the first mount is undone before anything has been awaited.
      await tab.run(`first = mount(${shared}); first.unmounted.abort(); second = mount(${shared}); first.ended`);
      await catchUp(world, 'second');
      assert.deepEqual(await tab.run('[first.live, first.stored]'), [[], []]);
      assert.equal(await backend.client.call('tab.title', undefined, { patient: true }), 'The page');
      assert.equal(await providers(), 1);
      assert.equal(await clients(), shared ? 0 : 1);

      await tab.run('second.unmounted.abort(); second.ended.then(() => {})');
      await eventually('the component to be gone', async () => (await providers()) + (await clients()) === 0);
    }
  },

  async 'it reads slowly'({ tab, backend }) {
    const before = await tab.memory();
    await tab.run(`live = client.subscribe('live.bulk', { buffer: 100 }); stored = read(client, 'orders.bulk'); live.ready()`);
    await eventually('the subscription', async () => (await backend.client.publishReported('live.bulk', '-1')).matched > 0);

    for (let first = 0; first < BULK.messages; first += 32) {
      const payloads = range(32).map((index) => String(first + index).padEnd(BULK.bytes));
      const send = (payload) => [backend.client.publish('live.bulk', payload), publishDurable(backend.client, 'orders.bulk', payload)];
      await Promise.all(payloads.flatMap(send));
    }

    // The other feeds on the same connection go on meanwhile.
    await catchUp({ tab, backend }, 'seen');
    const growth = (await tab.memory()) - before;
    assert.ok(growth < BULK.mostGrowth, `the page has grown by ${growth} bytes`);

    const drain = (feed) => tab.run(`record(${feed}, [], (item) => item === ${BULK.messages - 1})`);
    assert.ok(assertGapsAreTold(await drain('live')) > 0, 'live messages were dropped');
    assertOnceInOrder(await drain('stored'));
  },
};
