import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { connect, createClient, renewToken, serve, settle } from 'sinew';
import { bucket, queue } from 'sinew/store';
import { aborted, all, latch, Node, open, relay, take, texts, until } from './nodes.js';

const node = await new Node('--set', 'limits.max_calls_per_client=4').start();

/** A WebSocket class that dials nothing. */
class Unconnected {
  constructor() {
    throw new Error('not dialled');
  }
}

test('a mistake in the options is named', () => {
  const WebSocket = Unconnected;
  for (const [options, message] of [
    ['ws://127.0.0.1:4700', /takes an object/],
    [{ WebSocket, servers: 'quic://127.0.0.1:4400' }, /HTTP listener/],
    [{ WebSocket, servers: [] }, /empty/],
    [{ WebSocket, servers: 'ws://node.invalid', token: 'secret' }, /not encrypted/],
    [{ WebSocket, user: 'ann' }, /needed together/],
    [{ WebSocket, server: node.url }, /servers.*, not server$/],
    [{ WebSocket, secret: 'x' }, /password.*, not secret$/],
    ...[4700, '4700', 'ws://4700', '0x10', [null], 'a,'].map((servers) => [{ WebSocket, servers }, /no address/]),
    ...(globalThis.WebSocket ? [] : [[{}, /install the package "ws"/]]),
  ]) {
    assert.throws(() => connect(options), { code: 'invalid-argument', message });
  }
});

test('servers are read as people type them', async () => {
  for (const [servers, expected] of [
    ['localhost', ['ws://localhost:4700/']],
    ['[::1]/mesh', ['ws://[::1]:4700/mesh']],
    ['localhost:80, 127.0.0.1:1,https://localhost', ['ws://localhost/', 'ws://127.0.0.1:1/', 'wss://localhost/']],
  ]) {
    const client = connect({ WebSocket: Unconnected, servers });
    await client.close();
    assert.deepEqual(client.internals.connection.config.servers, expected);
  }
});

test('the class of ws gets a zero mask, but only on loopback and over TLS', async () => {
  for (const [servers, isWs, expected] of [
    ['ws://127.0.0.1', true, [0, 0, 0, 0]],
    ['wss://node.invalid', true, [0, 0, 0, 0]],
    ['ws://node.invalid', true, undefined],
    ['ws://127.0.0.1', false, undefined],
  ]) {
    const dialled = latch();
    class WebSocket {
      constructor(_url, _protocol, options) {
        dialled.resolve(options);
        throw new Error('not dialled');
      }
    }
    if (isWs) WebSocket.prototype.terminate = () => {};

    const client = connect({ WebSocket, servers });
    const options = await dialled;
    await client.close();

    const mask = [1, 2, 3, 4];
    options?.generateMask(mask);
    assert.deepEqual(options && mask, expected, servers);
  }
});

test('a callback, an unknown option and a missing client are named', async (t) => {
  const client = open(t, node);
  for (const [mistake, message] of [
    [() => client.subscribe('a', () => {}), /for await/],
    [() => client.subscribe('a', { queue: 'q' }), /group.*, not queue/],
    [() => client.publish('a', 1, { ifLast: 7 }), /not ifLast/],
    [() => client.publishAcked('a', 1, { require_subscribers: true }), /not require_subscribers/],
    [() => client.call('a', 1, { deadline: 5 }), /not deadline/],
    [() => client.gather('a', 1, { answer: 1 }), /not answer$/],
    [() => serve(client, 'a', () => {}, { concurency: 1 }), /not concurency/],
    [() => bucket(client, 'a').watch('>', () => {}), /not a function/],
    [() => bucket(client, 'a').create({ history: 5 }), /not history/],
    [() => queue(client, 'a').run(() => {}, { retries: 5 }), /not retries/],
    [() => bucket('board'), /must be the client/],
    [() => serve('a', () => {}), /must be the client/],
  ]) {
    await assert.rejects(async () => mistake(), { code: 'invalid-argument', message });
  }
});

test('ready names the cause, and the client connects once the node is there', async (t) => {
  const link = Object.assign(await relay(t, node), { isDown: true });
  const client = open(t, link);
  await assert.rejects(client.ready(), { code: 'connection', message: /http\.origins/ });
  await assert.rejects(client.call('any', 0, { timeout: 20 }), { executed: 'no', message: /not connected/ });

  link.isDown = false;
  await client.ready({ wait: true });
  assert.deepEqual(client.status.get(), { state: 'connected', server: `${link.url}/`, node: node.id });
  await assert.rejects(open(t, node, { realm: 'other' }).ready(), /another realm/);
});

test('closing is safe at any moment, ends every loop, and sends what is queued', async (t) => {
  const reader = open(t, node);
  const subscription = reader.subscribe('parting');
  await subscription.ready();

  await open(t, node).close();
  const client = open(t, node);
  const loop = all(client.subscribe('quiet'));
  void client.publish('parting', 'goodbye');
  await Promise.all([client.close(), client.close(), client.waitClosed()]);

  assert.deepEqual([await loop, texts(await take(subscription, 1)), client.warnings], [[], ['goodbye'], []]);
  assert.deepEqual(client.status.get(), { state: 'closed' });
  await assert.rejects(client.publish('parting'), { code: 'closed' });
  await assert.rejects(client.call('any'), { code: 'closed', executed: 'no' });
});

test('a process ends by itself after closing its client', async () => {
  const program = `
    import { connect, serve } from 'sinew';
    import { WebSocket } from 'ws';
    const client = connect({ WebSocket, servers: '${node.url}' });
    await serve(client, 'own', () => 1);
    await client.call('own');
    await client.publish('any');
    await client.close();
    console.log(process.getActiveResourcesInfo().filter((kind) => kind === 'Timeout').length);`;
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', program]);
  assert.equal(stdout.trim(), '0');
});

test("calls wait for the node's limit, even before the node has named it", async (t) => {
  await serve(open(t, node), 'few', () => 1);
  const client = open(t, node);
  assert.equal((await Promise.all(Array.from({ length: 50 }, () => client.call('few')))).length, 50);
});

test('a reconnect keeps the id, restores everything, and reports the gap', async (t) => {
  const link = await relay(t, node);
  const [client, other] = [open(t, link), open(t, node)];
  const news = client.subscribe('news');
  const events = news.events();
  await serve(client, 'restored', () => 'here');
  const { id } = client;

  link.cut();
  assert.deepEqual(texts(await take(events, 1)), ['resumed']);
  await other.publish('news', 'after');
  assert.deepEqual(texts(await take(events, 1)), ['after']);
  assert.equal(news.missed, 1);
  assert.deepEqual([await other.call('restored', 0, { patient: true, idempotent: true }), client.id], ['here', id]);
});

test('a lost connection makes the outcome unknown, and only an idempotent call is repeated', async (t) => {
  const link = await relay(t, node);
  const client = open(t, link);
  const seen = [];
  await serve(open(t, node), 'once', ({ text, signal }) => (seen.push(text) > 2 ? 'again' : aborted(signal)));

  const [plain, idempotent] = [client.call('once', 'a'), client.call('once', 'b', { idempotent: true })];
  await until(() => seen.length === 2);
  link.dropsAnswers = true;
  await client.publish('unconfirmed');
  link.cut();

  await assert.rejects(plain, { code: 'connection', executed: 'maybe' });
  assert.deepEqual([await idempotent, seen], ['again', ['a', 'b', 'b']]);
  await assert.rejects(client.flush(), { executed: 'maybe', message: /may be lost/ });
  await client.flush();
});

test('a silent node is given up', async (t) => {
  const link = await relay(t, node);
  const client = open(t, [link, node], { connectTimeout: 700 });
  await until(() => client.status.get().state === 'connected');

  link.dropsAnswers = true;
  await until(() => client.status.get().server === `${node.url}/`);
});

test('a drained node hands its clients to the next one without a loss', async (t) => {
  const leaving = await new Node('--bootstrap', node.mesh).start();
  const [client, other] = [open(t, [leaving, node]), open(t, node)];
  const subscription = other.subscribe('steady', { policy: 'block' });
  await serve(other, 'steady', () => 'fine');
  await client.call('steady', 0, { patient: true });
  await settle(other);

  const drained = leaving.stop('SIGTERM');
  const sent = [];
  while (client.status.get().node !== node.id) {
    sent.push(String(sent.length));
    await client.publish('steady', sent.at(-1));
    assert.equal(await client.call('steady'), 'fine');
  }
  await Promise.all([client.flush(), drained]);
  assert.deepEqual(texts(await take(subscription, sent.length)).sort(), sent.sort());
});

test('an exception in a listener of the status disturbs nothing', async (t) => {
  const client = open(t, node);
  const connected = latch();
  client.status.subscribe(({ state }) => {
    if (state === 'connected') connected.resolve();
    throw new Error('in the listener');
  });

  await connected;
  await client.flush();
  assert.equal(client.warnings.length, 2);
});

test('a client that stays disconnected warns once in each outage', async (t) => {
  const link = Object.assign(await relay(t, node), { isDown: true });
  const client = open(t, link, { connectTimeout: 1000 });
  const warned = () => client.warnings.filter(({ message }) => /is not connected: cannot connect/.test(message)).length;

  await until(() => warned() > 0);
  await assert.rejects(client.ready());
  await assert.rejects(client.ready());
  assert.equal(warned(), 1);

  link.isDown = false;
  await client.ready({ wait: true });
  link.isDown = true;
  link.cut();
  await until(() => warned() === 2);
});

test('a client that is never started needs no WebSocket, and lets its process end', async () => {
  const program = `
    import { createClient } from 'sinew';
    import { bucket } from 'sinew/store';
    delete globalThis.WebSocket;
    const client = createClient();
    console.log(client.status.get().isPaused, bucket(client, 'board').view().get().state);`;
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', program]);
  assert.equal(stdout.trim(), 'true loading');
  assert.throws(() => createClient('ws://127.0.0.1:4700'), /takes an object/);
});

test('if the node names no expiry, a new token takes a new connection', async (t) => {
  const token = t.mock.fn(() => 'any');
  const client = open(t, node, { token });
  await client.ready();

  await renewToken(client);
  assert.deepEqual([token.mock.callCount(), client.status.get().state], [2, 'connected']);
});
