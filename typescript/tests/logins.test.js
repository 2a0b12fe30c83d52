import assert from 'node:assert/strict';
import { generateKeyPairSync, sign } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { serve } from 'sinew';
import { bucket, publishDurable, queue } from 'sinew/store';
import { all, Node, open, path, relay, sinew, take, texts, until } from './nodes.js';

const { publicKey, privateKey } = generateKeyPairSync('ed25519');

function token(sub, seconds) {
  const claims = { iss: 'https://issuer.invalid', aud: 'sinew', sub, exp: Math.ceil(Date.now() / 1000) + seconds };
  const signed = [{ alg: 'EdDSA' }, claims]
    .map((part) => Buffer.from(JSON.stringify(part)).toString('base64url'))
    .join('.');
  return `${signed}.${sign(null, Buffer.from(signed), privateKey).toString('base64url')}`;
}

async function securedNode() {
  // The realm must name its first node's port before that node starts.
  const probe = createServer();
  await once(probe.listen(0, '127.0.0.1'), 'listening');
  const address = `127.0.0.1:${probe.address().port}`;
  await once(probe.close(), 'close');

  const node = new Node('--listen', `quic://${address}`);
  await sinew('realm', 'new', 'plant', '--at', address, '--dir', 'secrets', '--no-wait');
  await sinew('realm', 'join', 'secrets/join', '--data-dir', node.name);
  await node.start();
  await sinew('realm');

  const key = publicKey.export({ type: 'spki', format: 'pem' }).replaceAll('\n', '');
  const lines = [
    'roles.user = { publish = ["open.>"], subscribe = ["open.>"], call = ["who"] }',
    `issuers.acme = { issuer = "https://issuer.invalid", audience = "sinew", role = "user", keys = ["${key}"] }`,
  ];
  writeFileSync(path('list'), [await sinew('acl'), ...lines, ''].join('\n'));
  await sinew('acl', 'apply', 'list', '--yes');
  return node;
}

const node = await securedNode();
const { secret: password } = JSON.parse(await sinew('grant', 'backend', '--secret', '--everything', '--yes', '--json'));

test('a provider learns the login of its caller', async (t) => {
  await serve(open(t, node, { user: 'backend', password }), 'who', (request) => request.login);
  assert.equal(await open(t, node, { token: token('ann', 600) }).call('who'), 'acme:ann');
});

test('a wrong login and a missing permission are named', async (t) => {
  await assert.rejects(open(t, node).ready(), { code: 'denied' });
  await assert.rejects(open(t, node, { user: 'backend', password: 'wrong' }).ready(), { code: 'denied' });

  const client = open(t, node, { token: token('ann', 600) });
  await assert.rejects(all(client.subscribe('private')), { code: 'denied' });
  await assert.rejects(client.call('private'), { code: 'denied', executed: 'no' });
  await assert.rejects(
    serve(client, 'who', () => 1),
    { code: 'denied' },
  );
  await client.publish('private');
  await assert.rejects(client.flush(), { code: 'denied' });
});

test('a refused first login ends every operation, even if a later server is down', async (t) => {
  const down = Object.assign(await relay(t, node), { isDown: true });
  const client = open(t, [node, down], { user: 'backend', password: 'wrong' });
  const operations = [client.call('who'), bucket(client, 'board').create(), all(client.subscribe('open.news'))];
  await Promise.all(operations.map((operation) => assert.rejects(operation, { code: 'denied', executed: 'no' })));
  assert.equal(client.status.get().state, 'closed');
});

test('while its tokens are refused, a client says so and goes on trying', async (t) => {
  let current = 'wrong';
  const client = open(t, node, { token: () => current, callTimeout: 50, streamTimeout: 50 });
  await assert.rejects(client.ready(), { code: 'denied' });

  const view = bucket(client, 'board').view();
  const worker = queue(client, 'mail').run(() => {});
  const ending = assert.rejects(worker, { code: 'denied', message: /mail/ });
  await assert.rejects(client.call('who'), { code: 'denied', executed: 'no' });
  await assert.rejects(bucket(client, 'board').get('a'), { code: 'denied' });
  await assert.rejects(publishDurable(client, 'open.news'), { code: 'denied' });
  await until(() => client.warnings.some(({ message }) => /worker of mail waits/.test(message)));
  assert.equal(view.get().state, 'loading');

  // The worker waits for the login, and ends only because that login lacks the permission.
  current = token('ann', 600);
  await client.ready({ wait: true });
  await ending;
});

test('the logins of the guide can do their work', async (t) => {
  const guide = readFileSync(new URL('../../docs/guides/typescript.md', import.meta.url), 'utf8');
  const admin = open(t, node, { user: 'backend', password });
  await bucket(admin, 'board').create();
  await queue(admin, 'mail').create();

  const clients = {};
  for (const [, user, flags] of guide.matchAll(/^sinew grant (\w+) +(.*)$/gm)) {
    const granted = await sinew('grant', user, ...flags.replaceAll("'", '').split(/ +/), '--yes', '--json');
    clients[user] = open(t, node, { user, password: JSON.parse(granted).secret });
  }

  const { page, shop, mailer } = clients;
  await serve(shop, 'orders.place', async ({ login }) => {
    await bucket(shop, 'board').put('last', login);
    await queue(shop, 'mail').push(login);
  });
  await page.call('orders.place');
  assert.deepEqual(texts(await take(bucket(page, 'board').watch(), 1)), ['page']);

  const jobs = [];
  await queue(mailer, 'mail').run((job) => jobs.push(job.value()), { maxJobs: 1 });
  assert.deepEqual([jobs, mailer.warnings], [['page'], []]);
});

test('a token is renewed on the open connection, even if its source fails once', async (t) => {
  let asked = 0;
  const source = async () => {
    if (++asked === 2) throw new Error('the provider is away');
    return token('ben', asked === 1 ? 3 : 600);
  };
  const client = open(t, node, { token: source });
  const fixed = open(t, node, { token: token('ben', 3) });
  await client.ready();
  const status = client.status.get();

  // A fixed token cannot be renewed, and its client's end shows that the first token has expired.
  await assert.rejects(fixed.waitClosed(), { code: 'denied', message: /expired/ });
  await sleep(100);
  await client.flush();
  assert.deepEqual([client.status.get() === status, asked], [true, 3]);
  assert.match(client.warnings[0].message, /provider is away/);
});

test('a revoked client ends, and its loops say why', async (t) => {
  const client = open(t, node, { token: () => token('eve', 600) });
  const subscription = client.subscribe('open.news');
  await subscription.ready();

  const loop = assert.rejects(all(subscription), { code: 'denied' });
  await sinew('revoke', 'acme:eve', '--yes');
  await loop;
  await until(() => client.status.get().state === 'closed');
  await assert.rejects(client.publish('open.news'), { code: 'denied' });
});

test('a backend that is shut out warns, although none of its operations fails', async (t) => {
  const granted = await sinew('grant', 'former', '--secret', '--serve', 'former', '--yes', '--json');
  const client = open(t, node, { user: 'former', password: JSON.parse(granted).secret });
  await serve(client, 'former', () => 1);

  await sinew('revoke', 'former', '--yes');
  await until(() => client.warnings.some(({ code, message }) => code === 'denied' && /is closed/.test(message)));
});
