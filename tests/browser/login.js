// examples/login with a real OpenID provider: `node login.js SINEW`.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { createPrivateKey, randomUUID, sign } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, openSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { newKey, provider, servePage } from '../../examples/login/servers.js';
import { openBrowser, openPage } from './browser.js';

const USERS = Number(process.env.LOGIN_USERS ?? 10_000);
const ISSUER = 'http://127.0.0.1:9000';
const NODE = 'http://127.0.0.1:4700';
const PATIENCE = 60_000;

const binary = process.argv[2];
const home = mkdtempSync(join(tmpdir(), 'sinew-login-'));
const place = { cwd: home, env: { HOME: home } };
const sinew = (...args) => execFileSync(binary, args, { ...place, encoding: 'utf8', stdio: 'pipe' });

const address = await servePage(8000, ISSUER, NODE);
const browser = await openBrowser();
let server;

function stopProvider() {
  server?.close();
  server?.closeAllConnections();
}

async function startProvider(...keys) {
  stopProvider();
  server = createServer(provider(ISSUER, address, keys)).listen(9000, '127.0.0.1');
  await once(server, 'listening');
}

/** Makes tokens like those of the provider, without its login form. */
function signer(jwk) {
  const key = createPrivateKey({ key: jwk, format: 'jwk' });
  return (changes, alg = 'RS256') => {
    const claims = { iss: ISSUER, aud: 'sinew', sub: randomUUID(), exp: Date.now() / 1000 + 600, ...changes };
    const text = [{ alg, kid: jwk.kid }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
    return `${text}.${alg === 'none' ? '' : sign('sha256', Buffer.from(text), key).toString('base64url')}`;
  };
}

async function answerTo(token) {
  const response = await fetch(`${NODE}/whoami`, { headers: { authorization: `Bearer ${token}` } });
  return `${response.status} ${await response.text()}`;
}

async function logIn(name) {
  const { page, context } = await openPage(browser, 'about:blank');
  page.setDefaultTimeout(PATIENCE);

  // The provider's form asks for a web font.
  await context.route((url) => url.hostname !== '127.0.0.1', (route) => route.abort());
  await page.goto(address, { waitUntil: 'commit' });
  await page.fill('[name=login]', name);
  await page.fill('[name=password]', 'any');
  await page.getByRole('button', { name: 'Sign-in' }).click();
  await page.getByRole('button', { name: 'Continue' }).click();
  await page.getByText('Connected as shop:').waitFor();
  return { page, topic: await page.inputValue('[name=topic]') };
}

async function publish({ page }, topic, text) {
  await page.fill('[name=topic]', topic);
  await page.fill('[name=text]', text);
  await page.click('#publish button');
}

async function eachSeesOnlyTheirOwn(users, text) {
  for (const user of users) {
    await user.page.locator('#log').evaluate((log) => log.replaceChildren());
    for (const other of users.filter((other) => other !== user)) {
      await user.page.fill('[name=pattern]', other.topic);
      await user.page.click('#subscribe button');
      await user.page.getByText(`Violation for Subscription to "${other.topic}"`).waitFor();
      await publish(user, other.topic, 'from another');
      await user.page.getByText(`Violation for Publish to "${other.topic}"`).waitFor();
    }
  }

  // Whatever leaks in the first round arrives before the user's own message of the second.
  for (const round of [1, 2]) {
    for (const user of users) {
      await publish(user, user.topic, `${text} ${round}`);
      await user.page.getByText(`${user.topic}: ${text} ${round}`).waitFor();
    }
  }
  for (const { page, topic } of users) {
    assert.deepEqual(await page.locator('li', { hasText: /^users\./ }).allTextContents(), [2, 1].map((round) => `${topic}: ${text} ${round}`));
  }
  console.log(`ok      ${users.length} users see only their own topics ${text}`);
}

/** Connects a new user over NATS, who gets a message on their own topic and stays connected. */
async function connectUser(token) {
  const sub = randomUUID();
  const topic = `users.shop:${sub}.a`;
  const socket = connect(4222, '127.0.0.1');
  socket.write(`CONNECT ${JSON.stringify({ auth_token: token({ sub }) })}\r\nSUB ${topic} 1\r\nPUB ${topic} 0\r\n\r\n`);

  for await (const line of createInterface(socket)) {
    assert.doesNotMatch(line, /^-ERR/);
    if (line.startsWith(`MSG ${topic}`)) return socket;
  }
  assert.fail('the node has closed the connection');
}

async function crowd(token) {
  const list = sinew('acl');
  const sockets = [];
  while (sockets.length < USERS) {
    sockets.push(...(await Promise.all(Array.from({ length: 50 }, () => connectUser(token)))));
  }

  const metrics = await (await fetch('http://127.0.0.1:4600/metrics')).text();
  assert(Number(metrics.match(/^sinew_clients (\d+)/m)[1]) >= USERS);
  assert.equal(sinew('acl'), list);
  console.log(`ok      ${USERS} users are connected, and the list is unchanged`);
}

async function check() {
  const [first, second, unknown] = Array.from({ length: 3 }, newKey);
  await startProvider(first);
  sinew('role', 'user', '--publish', 'users.{user}.>', '--subscribe', 'users.{user}.>');
  writeFileSync(join(home, 'list'), `${sinew('acl')}issuers.shop = { issuer = "${ISSUER}", audience = "sinew", role = "user" }\n`);
  sinew('acl', 'apply', 'list', '--yes');

  const users = [await logIn('anna+shop@example.com'), await logIn(randomUUID())];
  await eachSeesOnlyTheirOwn(users, 'at first');

  await startProvider(second, first);
  const late = await logIn('carl');
  await eachSeesOnlyTheirOwn([users[0], late], 'with an old and a new key');
  assert.match(await users[0].page.textContent('#status'), /^Connected as/);

  stopProvider();
  assert.match(await answerTo(signer(unknown)()), /^503 .*cannot fetch the keys/);
  await users[1].page.reload();
  await users[1].page.getByText('Connected as').waitFor();
  await eachSeesOnlyTheirOwn(users, 'while the provider is down');

  await startProvider(second);
  await Promise.all(users.map(({ page }) => page.getByText('Connected again as').waitFor()));
  await eachSeesOnlyTheirOwn(users, 'after the old key was withdrawn');

  const token = signer(second);
  assert.match(await answerTo(token()), /^200 /);
  assert.match(await answerTo(token({ exp: 1 })), /^401 .*has expired/);
  assert.match(await answerTo(token({}, 'none')), /^401 .*is not signed with/);
  assert.match(await answerTo(token({ iss: `${ISSUER}/other` })), /^401 .*not in the list/);
  assert.match(await answerTo(token({ aud: 'page' })), /^401 .*another audience/);
  assert.match(await answerTo(signer(first)()), /^401 .*not signed by a key/);
  console.log('ok      expired, unsigned and foreign tokens are refused');

  await browser.close();
  await crowd(token);
}

sinew('realm', 'new', 'shop', '--at', '127.0.0.1', '--dir', 'secrets');
const settings = ['join_file=secrets/join', 'protocols.listen=nats://127.0.0.1', `limits.max_clients=${USERS + 100}`];
const log = join(home, 'node.log');
const node = spawn(binary, ['up', '--json', ...settings.map((setting) => `--set=${setting}`)], { ...place, stdio: ['ignore', 'pipe', openSync(log, 'w')] });
const exited = once(node, 'exit');

const error = await Promise.race([once(node.stdout, 'data'), exited]).then(check).catch((thrown) => thrown);
await browser.close();
node.kill('SIGKILL');
await exited;

if (error) console.log(`FAILED  ${error.stack}\nThe node's log is ${log}`);
else rmSync(home, { recursive: true });
process.exit(error ? 1 : 0);
