// Real nodes and clients for the tests. SINEW_BINARY names the program `sinew`.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect as connectTcp, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { after } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { connect } from 'sinew';
import { WebSocket } from 'ws';

const BINARY = process.env.SINEW_BINARY ?? 'sinew';
const home = mkdtempSync(join(tmpdir(), 'sinew-'));
const env = { ...process.env, XDG_CONFIG_HOME: home, XDG_RUNTIME_DIR: home, SINEW_CONTEXT: 'none' };
const nodes = [];

after(() => Promise.all(nodes.map((node) => node.stop())));
process.on('exit', () => {
  for (const node of nodes) node.child?.kill('SIGKILL');
  rmSync(home, { recursive: true, force: true, maxRetries: 5 });
});

export async function sinew(...args) {
  const { stdout } = await promisify(execFile)(BINARY, args, { cwd: home, env });
  return stdout;
}

export function path(name) {
  return join(home, name);
}

export class Node {
  #listen = { tls: 'tls://127.0.0.1:0', http: 'http://127.0.0.1:0', mesh: '/ip4/127.0.0.1/tcp/0' };
  #flags;

  constructor(...flags) {
    this.name = `node${nodes.push(this)}`;
    this.#flags = flags.includes('--admin') ? flags : ['--admin', 'off', ...flags];
  }

  /** A restart keeps the ports and the data. */
  async start(...more) {
    const { tls, http, mesh } = this.#listen;
    const flags = ['--data-dir', this.name, '--name', this.name, '--mesh', mesh, ...this.#flags];
    this.child = spawn(BINARY, ['up', '--json', '--listen', tls, '--listen', http, ...flags, ...more], {
      cwd: home,
      env,
    });

    let log = '';
    this.child.stderr.on('data', (text) => (log = (log + text).slice(-4000)));
    for await (const line of createInterface(this.child.stdout)) {
      const ready = JSON.parse(line);
      if (ready.event !== 'ready') continue;

      this.#listen = { tls: ready.client[0], http: ready.protocols[0], mesh: ready.mesh[0].replace(/\/p2p.*/, '') };
      this.admin = ready.admin;
      return Object.assign(this, this.#listen, { id: ready.node, url: this.#listen.http.replace('http', 'ws') });
    }
    throw new Error(`the node has not started: ${log}`);
  }

  /** SIGTERM drains the node. */
  async stop(signal = 'SIGKILL') {
    if (this.child?.kill(signal)) await once(this.child, 'exit');
  }

  sinew(...args) {
    return sinew(...args, '--server', this.tls);
  }
}

/** A client that is closed after the test. Its `warnings` are collected. */
export function open(test, servers, options = {}) {
  const warnings = [];
  const urls = [servers].flat().map((server) => server.url ?? server);
  const onWarning = (warning) => warnings.push(warning);
  const client = connect({ WebSocket, servers: urls, maxReconnectDelay: 200, onWarning, ...options });

  // Many tests lose messages on purpose.
  test.after(() => client.close().catch((error) => assert.ok(warnings.includes(error), error)));
  return Object.assign(client, { warnings });
}

/** Passes connections on to a node, and can break them. */
export async function relay(test, node) {
  const sockets = new Set();
  const clients = new Set();
  const state = { isDown: false, dropsAnswers: false, node };

  const server = createServer({ noDelay: true }, (near) => {
    if (state.isDown) return near.destroy();

    const far = connectTcp({ host: '127.0.0.1', port: new URL(state.node.url).port, noDelay: true });
    near.pipe(far);
    clients.add(near);

    // Only an established connection loses its answers. A client that has yet to notice a cut must be able to return.
    const isSpared = state.dropsAnswers;
    far.on('data', (bytes) => (state.dropsAnswers && !isSpared) || near.write(bytes));
    for (const [one, other] of [
      [near, far],
      [far, near],
    ]) {
      sockets.add(one);
      one.on('error', () => {}).on('close', () => other.end());
    }
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');

  const cut = () => {
    for (const socket of sockets) socket.destroy();
    sockets.clear();
    state.dropsAnswers = false;
  };

  /** The clients lose their connections and get no new ones, but the node notices nothing. */
  const silence = () => {
    state.isDown = true;
    for (const near of clients) near.unpipe().removeAllListeners('close').destroy();
  };
  test.after(() => {
    cut();
    server.close();
  });
  return Object.assign(state, { url: `ws://127.0.0.1:${server.address().port}`, cut, silence });
}

export async function until(condition) {
  const deadline = Date.now() + 30_000;
  while (!(await condition())) {
    assert.ok(Date.now() < deadline, `timed out: ${condition}`);
    await sleep(5);
  }
}

/** The next items of a feed, which stays open. */
export async function take(feed, count) {
  const items = [];
  while (items.length < count) {
    const { done, value } = await feed.next();
    assert.ok(!done, `the feed has ended after ${items.length} items`);
    items.push(value);
  }
  return items;
}

export async function all(feed) {
  const items = [];
  for await (const item of feed) items.push(item);
  return items;
}

export function texts(items) {
  return items.map((item) => item.text ?? item.type);
}

export function range(count) {
  return Array.from({ length: count }, (_, index) => index);
}

/** Returns a function that gives the same series of integers below a limit for the same seed. */
export function random(seed) {
  return (limit) => (seed = (seed * 48_271) % 0x7fff_ffff) % limit;
}

/** A promise with the method `resolve`. */
export function latch() {
  let resolve;
  const promise = new Promise((given) => (resolve = given));
  return Object.assign(promise, { resolve });
}

export function aborted(signal) {
  return signal.aborted ? Promise.resolve() : once(signal, 'abort');
}
