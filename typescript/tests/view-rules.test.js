// The rules of live views, against a scripted node and with a clock that the tests move.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { announce, presence, retained } from 'sinew';
import { EMPTY, utf8, Writer } from '../dist/wire/bytes.js';
import { FEATURES, readControl, RELEASE_020, writeControl } from '../dist/wire/control.js';
import { FrameSplitter } from '../dist/wire/frames.js';
import { peerId } from '../dist/wire/peer.js';
import { writeEntry } from '../dist/wire/runs.js';
import { open, random, range, take, until } from './nodes.js';

const KEY = new Uint8Array(32).fill(7);
const PEER = peerId(KEY);
const SECRET_BYTES = 32;
const HOUR = 3_600_000;

const COMPLETE = { type: 'State', isComplete: true };
const INCOMPLETE = { type: 'State', isComplete: false };

const instance = (name, metadata = []) => ({ type: 'Instance', name, provider: PEER, instance: 1n, metadata });
const left = (name, mayReturn) => ({ type: 'Left', name, provider: PEER, instance: 1n, mayReturn });
const deleted = (topic, time) => ({ type: 'Deleted', topic, time: BigInt(time) });

function value(topic, time, { ttlMs = 0, payload = utf8(`at ${time}`) } = {}) {
  const out = new Writer(0);
  writeEntry(out, { id: EMPTY, headers: EMPTY, payload });

  const bytes = out.take();
  const head = { topic, time: BigInt(time), ttlMs, publisher: KEY, instance: 1n, seq: time, len: bytes.length };
  return [
    { type: 'Value', ...head },
    { type: 'Part', bytes },
  ];
}

/** Stands in for a WebSocket. It welcomes the client, grants its leases, and otherwise sends what the test says. */
class ScriptedNode extends EventTarget {
  protocol;
  bufferedAmount = 0;
  received = [];

  #features;
  #hasSecret = false;
  #frames = new FrameSplitter((_, body) => queueMicrotask(this.#answer.bind(this, readControl(body))));

  constructor(protocol, features) {
    super();
    this.protocol = protocol;
    this.#features = features;
    queueMicrotask(() => this.dispatchEvent(new Event('open')));
  }

  send(bytes) {
    this.#frames.push(bytes.subarray(this.#hasSecret ? 0 : SECRET_BYTES));
    this.#hasSecret = true;
  }

  close() {
    this.dispatchEvent(new Event('close'));
  }

  say(message) {
    const out = new Writer();
    writeControl(out, message);
    this.dispatchEvent(Object.assign(new Event('message'), { data: out.take().slice().buffer }));
  }

  /** The numbers of the views that the client has opened. */
  get views() {
    return this.received.filter(({ type }) => type === 'OpenView').map(({ view }) => view);
  }

  /** Sends one frame of events to the view that was opened last. */
  show(...events) {
    this.say({ type: 'ViewEvents', view: this.views.at(-1), events: events.flat() });
  }

  #answer(message) {
    this.received.push(message);

    if (message.type === 'Hello') {
      const sizes = { publishWindow: 1 << 20, maxOpenAcks: 1, maxMessageBytes: 1 << 20, maxHeaderBytes: 1 << 10 };
      const times = { keepAliveMs: HOUR, idleTimeoutMs: HOUR };
      this.say({ type: 'Welcome', version: 1, session: 1n, node: PEER, features: this.#features, ...sizes, ...times });
    } else if (message.type === 'Ping') {
      this.say({ type: 'Pong', nonce: message.nonce });
    } else if (message.type.startsWith('Announce')) {
      this.say({ type: 'Announced', lease: message.lease, ttlMs: HOUR });
    } else if (message.type === 'Withdraw') {
      this.say({ type: 'LeaseEnded', lease: message.lease });
    } else if (message.type === 'Goodbye') {
      this.close();
    }
  }
}

/** A client with one view, which has asked the scripted node for its first list. */
async function scripted(t, makeView) {
  const realTime = performance.now.bind(performance);
  let skipped = 0;
  performance.now = () => realTime() + skipped;

  const script = { features: FEATURES };
  const WebSocket = function (_, protocol) {
    return (script.node = new ScriptedNode(protocol, script.features));
  };
  const client = open(t, 'ws://127.0.0.1:4700', { WebSocket, connectTimeout: HOUR });
  t.after(() => delete performance.now);

  const view = makeView(client);
  await until(() => script.node?.views.length > 0);

  return Object.assign(script, {
    client,
    view,
    show: (...events) => script.node.show(...events),

    /** The client checks its timers after each message. */
    pass(time) {
      skipped += time;
      script.node.say({ type: 'Ping', nonce: 1n });
    },

    async reconnect() {
      const former = script.node;
      former.close();
      await until(() => script.node !== former && client.status.get().state === 'connected');
    },
  });
}

const ofPresence = (client) => presence(client, '', { byName: true });
const ofValues = (client) => retained(client, '>');

function contents(view) {
  const snapshot = view.get();
  return [snapshot.state, ...[...snapshot].map(([key, { text }]) => (text ? `${key} ${text}` : key))];
}

test('an instance stays for 6 s only if it may return', async (t) => {
  const { view, show, pass } = await scripted(t, ofPresence);
  show(instance('back'), instance('lost'), instance('withdrawn'), COMPLETE);

  show(left('back', true), left('lost', true), left('withdrawn', false));
  assert.deepEqual(contents(view), ['live', 'back', 'lost']);

  const before = view.get();
  pass(3000);
  show(instance('back'));
  assert.equal(view.get(), before);

  pass(3000);
  assert.deepEqual(contents(view), ['live', 'back']);
});

test('a node that is behind brings back no older state', async (t) => {
  const { view, show, pass, reconnect } = await scripted(t, ofPresence);
  const state = (name, lease, version) => [{ type: 'Version', lease, version }, instance(name, [['at', `${version}`]])];
  const states = () => [...view.get().values()].map(({ name, metadata }) => `${name} ${metadata.at}`);
  show(state('ann', 1, 5n), state('bob', 2, 6n), COMPLETE, left('bob', false));

  await reconnect();
  show(state('ann', 1, 3n), state('bob', 2, 4n), COMPLETE);
  pass(60_000);
  assert.deepEqual(states(), ['ann 5']);

  // Another lease of the same client and name takes over.
  show(state('ann', 3, 1n), state('bob', 2, 7n));
  assert.deepEqual(states(), ['ann 1', 'bob 7']);
});

test('the grace does not run during a reload, and starts again after the new list', async (t) => {
  const { view, show, pass, reconnect } = await scripted(t, ofPresence);
  const pairs = Object.entries({ a: '1', b: '2' });
  show(instance('leaving'), instance('late'), instance('same', pairs), COMPLETE, left('leaving', true));
  const same = view.get().get('same');

  await reconnect();
  pass(60_000);
  assert.deepEqual(contents(view), ['stale', 'late', 'leaving', 'same']);

  show(instance('same', pairs.toReversed()), COMPLETE);
  pass(3000);
  show(instance('late'));
  assert.deepEqual(contents(view), ['live', 'late', 'leaving', 'same']);

  pass(3000);
  assert.deepEqual(contents(view), ['live', 'late', 'same']);
  assert.equal(view.get().get('same'), same);
});

test('a node that is catching up neither deletes a value nor takes it back', async (t) => {
  const { view, show, pass, reconnect } = await scripted(t, ofValues);
  const topics = ['absent', 'caught-up', 'deleted', 'late', 'local', 'old-deletion'];
  show(...topics.map((topic) => value(topic, 20)), COMPLETE);

  await reconnect();
  show(value('caught-up', 10), value('late', 10), value('old-deletion', 10));
  show(INCOMPLETE, deleted('old-deletion', 15));
  pass(1000);
  assert.deepEqual(contents(view), ['stale', ...topics.map((topic) => `${topic} at 20`)]);

  show(value('caught-up', 20), value('local', 0), deleted('deleted', 30));
  assert.deepEqual([view.get().has('deleted'), view.get().get('local').text], [false, 'at 0']);

  show(COMPLETE);
  assert.deepEqual(contents(view), ['stale', 'caught-up at 20', 'late at 20', 'local at 0']);

  show(value('late', 20));
  assert.deepEqual(contents(view), ['live', 'caught-up at 20', 'late at 20', 'local at 0']);
});

test('a value expires during a reload too, unless it was replaced', async (t) => {
  const { view, show, pass, reconnect } = await scripted(t, ofValues);
  show(value('expiring', 1, { ttlMs: 60_000 }), value('replaced', 1, { ttlMs: 60_000 }), COMPLETE);
  show(value('replaced', 2));

  await reconnect();
  pass(60_000);
  assert.deepEqual(contents(view), ['stale', 'replaced at 2']);
});

test('a value that a reconnect has cut off is forgotten, and a damaged one ends the connection', async (t) => {
  const script = await scripted(t, ofValues);
  const { view, show, client } = script;
  const [head, { bytes }] = value('cut', 1);
  show(COMPLETE, head, { type: 'Part', bytes: bytes.subarray(0, 5) });

  await script.reconnect();
  show(value('whole', 2), COMPLETE);
  assert.deepEqual(contents(view), ['live', 'whole at 2']);

  show(head, { type: 'Part', bytes: new Uint8Array(bytes.length) });
  assert.match(client.status.get().error.message, /a value does not hold one message/);
  assert.deepEqual(contents(view), ['stale', 'whole at 2']);
});

test('unread changes are merged', async (t) => {
  const { view, show } = await scripted(t, ofValues);
  const fromStart = view.changes();
  show(value('changed', 1), value('gone', 1), COMPLETE);

  const changes = view.changes();
  const frames = [value('brief', 2), value('changed', 2), value('gone', 2), INCOMPLETE, value('new', 2)];
  frames.push(deleted('brief', 3), value('changed', 3), deleted('gone', 3), COMPLETE, value('new', 3));
  for (const frame of frames) show(frame);

  const read = async (feed, count) =>
    (await take(feed, count)).map(({ type, key, entry }) => (entry ? `${type} ${key} ${entry.text}` : type));
  assert.deepEqual(await read(changes, 3), ['updated changed at 3', 'removed gone at 1', 'added new at 3']);
  assert.deepEqual(await read(fromStart, 3), ['added changed at 3', 'added new at 3', 'complete']);
});

test('a view that the node cannot keep up is opened again under a new number', async (t) => {
  const script = await scripted(t, ofValues);
  const { view, show, node, client } = script;
  show(value('a', 1), COMPLETE);

  const [former] = node.views;
  node.say({ type: 'ViewEnded', view: former, refusal: { type: 'Unavailable', text: 'the access list has changed' } });
  await until(() => node.views.length === 2);
  node.say({ type: 'ViewEvents', view: former, events: [deleted('a', 2), COMPLETE] });
  assert.deepEqual(contents(view), ['stale', 'a at 1']);

  node.say({ type: 'ViewEnded', view: node.views[1], refusal: { type: 'Draining' } });
  await script.reconnect();
  show(value('a', 1), COMPLETE);
  assert.deepEqual(contents(view), ['live', 'a at 1']);
  assert.deepEqual(client.warnings, []);
});

test('a view that a full node refuses after a reconnect keeps trying', async (t) => {
  const script = await scripted(t, ofValues);
  const { view, show, pass } = script;
  show(value('a', 1), COMPLETE);
  await script.reconnect();

  const { node } = script;
  for (const attempts of [1, 2]) {
    await until(() => node.views.length === attempts);
    const refusal = { type: 'Limit', limit: 'max_watches', allowed: 10_000 };
    node.say({ type: 'ViewEnded', view: node.views.at(-1), refusal });
    assert.deepEqual(contents(view), ['stale', 'a at 1']);
    pass(2000);
  }

  await until(() => node.views.length === 3);
  show(value('a', 2), COMPLETE);
  assert.deepEqual(contents(view), ['live', 'a at 2']);
});

test('a node that is too old is refused, and the client keeps trying until it is upgraded', async (t) => {
  const script = await scripted(t, ofValues);
  const { view, client } = script;
  script.show(value('a', 1), COMPLETE);
  await announce(client, 'ann', { showLogin: true });
  assert.equal(script.node.received.at(-1).type, 'AnnounceWithLogin');

  script.features = FEATURES & ~RELEASE_020;
  script.node.close();
  await until(() => /the node is older than 0\.2\.0: upgrade it/.test(client.status.get().error?.message));
  assert.deepEqual(contents(view), ['stale', 'a at 1']);
  assert.equal(script.node.received.length, 1);

  script.features = FEATURES;
  await until(() => script.node.views.length > 0);
  script.show(COMPLETE);
  assert.deepEqual(contents(view), ['live']);
});

test('a node that is too old is passed over for the next server', async (t) => {
  const [old, current] = ['ws://127.0.0.1:4701/', 'ws://127.0.0.1:4702/'];
  const dialled = [];
  const WebSocket = function (server, protocol) {
    dialled.push(server);
    return new ScriptedNode(protocol, server === old ? FEATURES & ~RELEASE_020 : FEATURES);
  };

  const client = open(t, [old, current], { WebSocket });
  await until(() => client.status.get().state === 'connected');
  assert.deepEqual(dialled, [old, current]);
});

test('a view ends at its limit of entries', async (t) => {
  const { view, show, node } = await scripted(t, ofValues);
  const [head, part] = value('small', 1);
  const list = range(100_000).flatMap((number) => [{ ...head, topic: `small.${number}` }, part]);
  show(list, COMPLETE);
  assert.deepEqual([view.get().state, view.get().size], ['live', 100_000]);

  show(value('more', 1));
  await assert.rejects(view.ready(), { code: 'overloaded', message: /100000 entries/ });
  await until(() => node.received.at(-1).type === 'CloseView');
});

test('a view ends at its limit of bytes, which replaced values do not count towards', async (t) => {
  const { view, show } = await scripted(t, ofValues);
  const payload = new Uint8Array(15 << 20);
  show(COMPLETE);

  for (const number of range(17)) show(value(`large.${number}`, 1, { payload }));
  show(deleted('large.0', 2), value('large.1', 2, { payload }), value('large.17', 1, { payload }));
  assert.deepEqual([view.get().state, view.get().size], ['live', 17]);

  show(value('large.18', 1, { payload }));
  await assert.rejects(view.ready(), { code: 'overloaded', message: /268435456 bytes/ });
});

test('every snapshot keeps its sorted entries, through random changes and expiries', async (t) => {
  const { view, show, pass } = await scripted(t, ofValues);
  const [below, model, snapshots] = [random(1), new Map(), []];
  show(COMPLETE);

  // A value expires in the middle of a minute, so the real time that the test takes does not matter.
  for (let time = 1, minute = 0; time <= 2000; time++) {
    const [topic, action, minutes] = [`key.${below(200)}`, below(20), below(4)];
    if (action === 0) {
      pass(60_000);
      minute++;
    } else if (action < 6) {
      show(deleted(topic, time));
      model.delete(topic);
    } else {
      show(value(topic, time, { ttlMs: minutes && minutes * 60_000 - 30_000 }));
      model.set(topic, { text: `at ${time}`, end: minutes ? minute + minutes : Infinity });
    }

    const left = [...model].filter(([, { end }]) => end > minute);
    snapshots.push([view.get(), left.map(([key, { text }]) => `${key} ${text}`).sort()]);
  }

  for (const [snapshot, expected] of snapshots) {
    const found = [...snapshot.keys()].map((key) => `${key} ${snapshot.get(key).text}`);
    assert.deepEqual([snapshot.size, found], [expected.length, expected]);
  }
});

test('a large view takes its keys in any order, and a loop gets each of them once', async (t) => {
  const { view, show } = await scripted(t, ofPresence);
  const changes = view.changes();
  const names = range(30_000).map((number) => `user.${100_000 + number}`);
  for (let at = 0; at < 15_000; at += 500) show(names.slice(15_000 + at, 15_500 + at).map((name) => instance(name)));
  for (let at = 15_000; at > 0; at -= 500) show(range(500).map((back) => instance(names[at - 1 - back])));
  show(COMPLETE);

  assert.deepEqual([...view.get().keys()], names);
  assert.deepEqual((await take(changes, names.length)).map(({ key }) => key).sort(), names);
  assert.deepEqual(await take(changes, 1), [{ type: 'complete' }]);
});
