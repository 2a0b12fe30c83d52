import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { announce, AppError, createClient, disconnect, presence, renewToken, retained, serve, start } from 'sinew';
import { bucket, publishDurable, queue, readLast, stream, transaction } from 'sinew/store';
import { WebSocket } from 'ws';
import { all, open, relay, sinew, take, texts, until } from './nodes.js';
import { node, password, token } from './secured.js';

test('a provider learns the login of its caller', async (t) => {
  await serve(open(t, node, { user: 'backend', password }), 'who', (request) => request.login);
  assert.equal(await open(t, node, { token: token('ann', 600) }).call('who'), 'acme:ann');
});

test('a caller gets only a reference to an exception', async (t) => {
  const [provider, caller] = [
    open(t, node, { user: 'backend', password }),
    open(t, node, { token: token('ann', 600) }),
  ];
  await serve(provider, 'open.order', (request) => {
    throw request.text === 'hat' ? new AppError(1, 'sold out') : new Error('password hunter2');
  });
  await assert.rejects(caller.call('open.order', 'hat'), /sold out/);

  const { message } = await caller.call('open.order', 'shoe').catch((error) => error);
  const [reference] = /reference \w+/.exec(message);
  assert.doesNotMatch(message, /hunter2/);
  assert.ok(provider.warnings.some(({ message }) => message.includes(reference) && message.includes('hunter2')));
});

test('a cached result belongs to its login, unless it is shared', async (t) => {
  const provider = open(t, node, { user: 'backend', password });
  const [ann, bob] = ['ann', 'bob'].map((user) => open(t, node, { token: token(user, 600) }));

  for (const shared of [false, true]) {
    const name = `open.cached.${shared}`;
    await serve(provider, name, (request) => request.login, { cache: { ttl: 60_000, shared } });
    assert.deepEqual([await ann.call(name), await bob.call(name)], ['acme:ann', shared ? 'acme:ann' : 'acme:bob']);
  }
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
  const manual = process.env.MANUAL_DIR ?? `${import.meta.dirname}/../..`;
  const guide = readFileSync(`${manual}/docs/guides/typescript.md`, 'utf8');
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

test('a token is renewed at once on the open connection, and a refusal is thrown', async (t) => {
  let current = token('ann', 600);
  const source = t.mock.fn(() => current);
  const client = open(t, node, { token: source });
  await until(() => client.internals.connection.renewal);
  const status = client.status.get();

  // The node closes the connection of a client that sends a token before the answer to the last one.
  await Promise.all([renewToken(client), renewToken(client), renewToken(client)]);
  assert.equal(source.mock.callCount(), 4);

  current = token('ben', 600);
  await assert.rejects(renewToken(client), { code: 'denied', message: /another login/ });
  assert.equal(client.status.get(), status);
  await assert.rejects(renewToken(open(t, node, { token: current })), { code: 'invalid-argument' });
});

test('a new token ends the pause after a refused one', async (t) => {
  let current = 'wrong';
  const client = open(t, node, { token: () => current, minReconnectDelay: 3_600_000, maxReconnectDelay: 3_600_000 });
  await assert.rejects(client.ready(), { code: 'denied' });
  await assert.rejects(renewToken(client), { code: 'denied' });

  current = token('ann', 600);
  await renewToken(client);
  assert.equal(client.status.get().state, 'connected');
});

/** A backend that records the logins of its callers, and the messages on `open.NAME.>`. */
async function witness(t, name) {
  const backend = open(t, node, { user: 'backend', password });
  const callers = [];
  await serve(backend, 'who', (request) => (callers.push(request.login), request.login));
  await stream(backend, name).create({ topics: `open.${name}.>` });

  const messages = backend.subscribe(`open.${name}.>`);
  await messages.ready();
  return { callers, messages };
}

/** Starts each kind of write and call, and returns the codes of their errors. */
async function writeEverything(client, name) {
  const results = await Promise.allSettled([
    client.publish(`open.${name}.live`),
    client.publishReported(`open.${name}.reported`),
    client.call('who', 0, { patient: true, idempotent: true }),
    client.upload('who', ['item']),
    publishDurable(client, `open.${name}.durable`),
    transaction(client).publish(`open.${name}.committed`).commit(),
    transaction(client).put('board', 'key', 1).commit(),
    bucket(client, 'board').put('key', 1),
    queue(client, 'mail').push(1),
  ]);
  return [...new Set(results.map(({ reason }) => `${reason?.code}, ${reason?.executed}: ${reason?.message}`))];
}

const LOGGED_OUT = ['denied, no: the user has logged out'];
const PATIENT = { callTimeout: 60_000, streamTimeout: 60_000, sendTimeout: 60_000 };

test('what one user has queued is not sent after a reconnect as another user', async (t) => {
  const { callers, messages } = await witness(t, 'switched');
  const link = await relay(t, node);
  let user = 'ann';
  const client = open(t, link, { ...PATIENT, token: () => token(user, 600) });
  await client.ready();

  link.isDown = true;
  link.cut();
  await until(() => client.status.get().state === 'reconnecting');
  const queued = writeEverything(client, 'switched');

  // An attempt that still has the old token must be over before the node can be reached.
  user = 'ben';
  await assert.rejects(client.ready());
  link.isDown = false;
  assert.deepEqual(await queued, LOGGED_OUT);

  assert.equal((await publishDurable(client, 'open.switched.new', 'of ben')).seq, 1);
  assert.deepEqual([texts(await take(messages, 1)), await client.call('who')], [['of ben'], 'acme:ben']);
  assert.deepEqual(callers, ['acme:ben']);
});

test('what a user has queued is sent after a reconnect with a newer token', async (t) => {
  await witness(t, 'same');
  const link = await relay(t, node);
  let seconds = 600;
  const client = open(t, link, { ...PATIENT, token: () => token('ann', seconds++) });
  await client.ready();

  link.isDown = true;
  link.cut();
  await until(() => client.status.get().state === 'reconnecting');
  const write = publishDurable(client, 'open.same.a');

  link.isDown = false;
  assert.equal((await write).seq, 1);
});

test('a client connects only between start and disconnect, and a logout ends its queued writes', async (t) => {
  const { callers, messages } = await witness(t, 'paused');
  let user = 'ann';
  const source = t.mock.fn(() => token(user, 600));
  const client = createClient({ ...PATIENT, WebSocket, servers: node.url, token: source, onWarning() {} });
  t.after(() => client.close());

  const news = client.subscribe('open.greeting').events();
  const early = client.call('who');
  await assert.rejects(client.ready({ timeout: 50 }), { code: 'timed-out' });
  assert.deepEqual([client.status.get(), source.mock.callCount()], [{ state: 'connecting', isPaused: true }, 0]);

  start(client);
  assert.equal(await early, 'acme:ann');

  disconnect(client);
  assert.deepEqual(await writeEverything(client, 'paused'), LOGGED_OUT);
  assert.deepEqual(client.status.get(), { state: 'connecting', isPaused: true });

  // This user logs out before the client has learned who it is.
  start(client);
  const queued = writeEverything(client, 'paused');
  disconnect(client);
  user = 'ben';
  start(client);
  const write = publishDurable(client, 'open.paused.new', 'of ben');
  assert.deepEqual(await queued, LOGGED_OUT);

  assert.deepEqual([(await write).seq, texts(await take(messages, 1))], [1, ['of ben']]);
  assert.deepEqual([await client.call('who'), callers], ['acme:ben', ['acme:ann', 'acme:ben']]);

  await client.publish('open.greeting', 'hello');
  assert.deepEqual(texts(await take(news, 2)), ['resumed', 'hello']);
});

test('the permission to read one topic is enough for its last messages, and for a view to follow a purge', async (t) => {
  const admin = open(t, node, { user: 'backend', password });
  await stream(admin, 'rooms').create();
  for (const room of ['a', 'b', 'a', 'b']) await publishDurable(admin, `rooms.${room}`, room);
  for (const key of ['own.a', 'own.b', 'other']) await bucket(admin, 'shared').put(key, 1);

  const rights = ['--read', 'rooms.a', '--read', '$kv.shared.own.>'];
  const granted = await sinew('grant', 'member', '--secret', ...rights, '--yes', '--json');
  const client = open(t, node, { user: 'member', password: JSON.parse(granted).secret });
  assert.deepEqual(texts(await readLast(client, 'rooms.a', 5)), ['a', 'a']);
  await assert.rejects(readLast(client, 'rooms.b', 5), { code: 'denied' });

  assert.deepEqual(await bucket(client, 'shared').keys('own.>'), ['own.a', 'own.b']);
  await assert.rejects(bucket(client, 'shared').keys('other'), { code: 'denied' });

  // What is denied within a wider permission is left out.
  const wide = ['--read=rooms.>', '--read=$kv.shared.>', '--deny=read=rooms.b', '--deny=read=$kv.shared.own.a'];
  const { secret } = JSON.parse(await sinew('grant', 'wide', '--secret', ...wide, '--yes', '--json'));
  const other = open(t, node, { user: 'wide', password: secret });
  assert.deepEqual(texts(await readLast(other, 'rooms.*', 2)), ['a', 'a']);
  assert.deepEqual(await bucket(other, 'shared').keys(), ['other', 'own.b']);

  const view = bucket(client, 'shared').view('own.>');
  await until(() => view.get().size === 2);
  await sinew('grant', 'cleaner', '--everything', '--yes');
  await node.sinew('stream', 'purge', 'shared', '--match', '$kv.shared.own.a', '--identity', 'cleaner.id');
  await until(() => view.get().size === 1);
});

test('presence shows a login only on request, and only the names that the watcher may call', async (t) => {
  const ann = open(t, node, { token: token('ann', 600) });
  const shown = await announce(ann, 'open.hall.shown', { showLogin: true });
  await announce(ann, 'open.hall.forged', { metadata: { login: 'acme:ben' } });
  await announce(open(t, node, { user: 'backend', password }), 'opener');

  const room = presence(open(t, node, { token: token('ben', 600) }), 'open', { byName: true });
  await room.waitComplete();
  const logins = () => Object.fromEntries([...room.get()].map(([name, { login }]) => [name, login]));
  assert.deepEqual(logins(), { 'open.hall.forged': undefined, 'open.hall.shown': 'acme:ann' });

  await shown.update({ typing: 'yes' });
  await until(() => room.get().get('open.hall.shown').metadata.typing === 'yes');
  assert.equal(logins()['open.hall.shown'], 'acme:ann');

  await assert.rejects(retained(ann, 'private.>').ready(), { code: 'denied' });
});

test('views go on after a change of the access list, and lose only what a revoked client had', async (t) => {
  const granted = await sinew(
    'grant',
    'guest',
    '--secret',
    '--serve',
    'open.>',
    '--publish',
    'open.>',
    '--yes',
    '--json',
  );
  const guest = open(t, node, { user: 'guest', password: JSON.parse(granted).secret });
  const ann = open(t, node, { token: token('ann', 600) });
  for (const [name, client] of Object.entries({ ann, guest })) {
    await announce(client, `open.revoked.${name}`);
    await client.publishReported(`open.revoked.${name}`, 'here', { retain: true });
  }

  const views = [presence(ann, 'open.revoked.', { byName: true }), retained(ann, 'open.revoked.*')];
  await Promise.all(views.map((view) => view.waitComplete()));
  const loops = views.map((view) => all(view.changes()));

  await sinew('revoke', 'guest', '--yes');
  await until(() => views.every(({ get }) => get().state === 'live' && !get().has('open.revoked.guest')));
  await Promise.all(views.map((view) => view.close()));

  for (const changes of await Promise.all(loops)) {
    const ofEntries = changes.filter(({ key }) => key).map(({ type, key }) => `${type} ${key}`);
    assert.deepEqual(ofEntries, ['removed open.revoked.guest']);
  }
});
