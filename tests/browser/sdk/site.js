// Three nodes with an access list, a web server that also issues the user's tokens, and a backend in Node.js.

import { execFile } from 'node:child_process';
import { generateKeyPairSync, sign } from 'node:crypto';
import { once } from 'node:events';
import { readFile, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { connect, serve } from 'sinew';
import { bucket, publishDurable, stream } from 'sinew/store';
import { WebSocket } from 'ws';
import { pause } from '../mesh.js';

export const TOKEN_SECS = 12;

const ISSUER = 'https://login.invalid';
const PACKAGE = new URL('../../../typescript/dist/', import.meta.url);
const IMPORTS = { sinew: '/sinew/index.js', 'sinew/store': '/sinew/store.js' };
const PAGE = `<!doctype html><title>The page</title><link rel="icon" href="data:,">
  <script type="importmap">${JSON.stringify({ imports: IMPORTS })}</script><script type="module" src="/page.js"></script>`;

/** Signs tokens for the user `anna`. While it `isStuck`, it repeats its last token. */
class Issuer {
  isStuck = false;
  issued = 0;
  #keys = generateKeyPairSync('ed25519');
  #last = '';

  get line() {
    const key = this.#keys.publicKey.export({ type: 'spki', format: 'pem' }).replaceAll('\n', '');
    return `issuers.shop = { issuer = "${ISSUER}", audience = "sinew", role = "user", keys = ["${key}"] }\n`;
  }

  token() {
    if (this.isStuck) return this.#last;

    const claims = { iss: ISSUER, aud: 'sinew', sub: 'anna', exp: Math.ceil(Date.now() / 1000) + TOKEN_SECS };
    const text = [{ alg: 'EdDSA' }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
    this.issued += 1;
    this.#last = `${text}.${sign(null, Buffer.from(text), this.#keys.privateKey).toString('base64url')}`;
    return this.#last;
  }
}

/** Serves the package as the modules that it is published as, without a bundler. Returns the origin. */
async function serveFiles(issuer) {
  async function answer(path) {
    if (path === '/token') return ['text/plain', issuer.token()];
    if (path === '/page.js') return ['text/javascript', await readFile(new URL('page.js', import.meta.url))];
    if (path.startsWith('/sinew/')) return ['text/javascript', await readFile(new URL(path.slice('/sinew/'.length), PACKAGE))];
    return ['text/html', path === '/' ? PAGE : '<!doctype html><title>Elsewhere</title><link rel="icon" href="data:,">'];
  }

  const server = createServer(async (request, response) => {
    const [type, body] = await answer(new URL(request.url, 'http://host').pathname);
    response.writeHead(200, { 'content-type': type }).end(body);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `http://127.0.0.1:${server.address().port}`;
}

/** Stores and publishes numbered ticks, and serves a procedure that answers with the caller's login. */
class Backend {
  /** How many ticks of each kind it has sent. */
  ticks = 0;

  constructor(server, password) {
    this.client = connect({ WebSocket, servers: server, user: 'backend', password, streamTimeout: 90_000, onWarning: ({ message }) => console.log(`backend: ${message}`) });
  }

  async start() {
    await this.client.ready({ wait: true });
    await stream(this.client, 'orders').create({ replicas: 3 });
    await bucket(this.client, 'drafts').create({ keepLast: 5 });
    await serve(this.client, 'shop.whoami', (request) => request.login);
  }

  async tick() {
    for (;;) {
      await this.client.publish('live.ticks', this.ticks);
      await publishDurable(this.client, 'orders.ticks', this.ticks);
      this.ticks += 1;
      await pause(100);
    }
  }
}

/** @param {import('../mesh.js').Mesh} mesh */
export async function openSite(mesh) {
  const issuer = new Issuer();
  const origin = await serveFiles(issuer);
  const operator = async (...args) => (await promisify(execFile)(mesh.sinew, args, { cwd: mesh.directory })).stdout;
  const startNode = (i) => mesh.start(i, 'shop', ['--set', `http.origins=${origin}`]);

  Object.assign(process.env, { XDG_CONFIG_HOME: mesh.directory, SINEW_REALM_KEY: join(mesh.directory, 'shop.key') });
  await operator('realm', 'new', 'shop', '--at', `${mesh.ip(1)}:4400`, '--dir', 'secrets');
  process.env.SINEW_JOIN_FILE = join(mesh.directory, 'secrets/join');
  await Promise.all([1, 2, 3].map(startNode));

  await operator('role', 'user', '--subscribe=orders.>', '--subscribe=live.>', '--call=shop.>', '--serve=tab.>', '--publish=left.>', '--publish=$kv.drafts.>', '--yes');
  await writeFile(join(mesh.directory, 'list'), (await operator('acl')) + issuer.line);
  await operator('acl', 'apply', 'list', '--yes');
  await operator('grant', 'app', '--everything', '--yes');
  const { secret } = JSON.parse(await operator('grant', 'backend', '--secret', '--everything', '--yes', '--json'));

  const socket = (i) => `ws://${mesh.ip(i)}:4700`;
  const backend = new Backend(socket(3), secret);
  await backend.start();

  const get = async (path) => (await fetch(`http://${mesh.ip(3)}:4700${path}`, { headers: { authorization: `Bearer backend.${secret}` } })).json();
  const store = async () => JSON.parse(await mesh.command(3, 'store', '--json', '--identity', join(mesh.directory, 'app.id')));
  return { origin, address: `${origin}/?server=${socket(1)}&server=${socket(2)}`, issuer, backend, startNode, get, store };
}
