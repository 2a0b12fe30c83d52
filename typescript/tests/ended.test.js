// After a logout or a lost permission, no view shows what the login has read.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { announce, disconnect, presence, retained, start } from 'sinew';
import { bucket, queue } from 'sinew/store';
import { open, relay, sinew, take, until } from './nodes.js';
import { node, password } from './secured.js';

async function grant(name, ...rights) {
  return JSON.parse(await sinew('grant', name, ...rights, '--yes', '--json')).token;
}

/** Fills a bucket, a retained value and a presence with this name, and returns a login that may view all three. */
async function prepared(t, name) {
  const admin = open(t, node, { user: 'backend', password });
  const files = bucket(admin, name);
  await files.put('public', 1);
  await files.put('secret', 2);
  await admin.publishReported(`${name}.value`, 3, { retain: true });
  await announce(admin, `${name}.ann`);

  const rights = ['--read', `$kv.${name}.>`, '--subscribe', `${name}.>`, '--call', `${name}.>`];
  return { files, rights, token: await grant(name, '--secret', ...rights) };
}

async function viewsOf(client, name) {
  const views = [bucket(client, name).view(), retained(client, `${name}.>`), presence(client, `${name}.`)];
  await until(() => views.every((view) => view.get().state === 'live' && view.get().size > 0));
  return views;
}

function shown(views) {
  return views.map(({ get }) => `${get().error?.code ?? get().state} ${get().size}`);
}

test('a logout empties all views at once, and the next user sees only its own keys', async (t) => {
  const { token, rights } = await prepared(t, 'shift');
  const other = await grant('guest', '--secret', ...rights, '--deny', 'read=$kv.shift.secret');

  let current = token;
  const client = open(t, node, { token: () => current });
  const views = await viewsOf(client, 'shift');

  disconnect(client);
  assert.deepEqual(shown(views), ['loading 0', 'loading 0', 'loading 0']);

  const seen = new Set();
  views[0].subscribe((snapshot) => snapshot.forEach((_, key) => seen.add(key)));
  current = other;
  start(client);
  await until(() => views.every((view) => view.get().state === 'live'));
  assert.deepEqual([...seen], ['public']);
});

test("a reconnect with the token of another user replaces the keys of a bucket's view", async (t) => {
  const { token, rights } = await prepared(t, 'swap');
  const other = await grant('visitor', '--secret', ...rights, '--deny', 'read=$kv.swap.secret');

  let current = token;
  const link = await relay(t, node);
  const client = open(t, link, { token: () => current });
  const [view] = await viewsOf(client, 'swap');
  const { id } = client;

  current = other;
  link.cut();
  await until(() => client.id !== id);
  assert.ok(!view.get().has('secret'));
  await until(() => view.get().state === 'live' && view.get().has('public'));
});

test('a revoked login leaves all views empty', async (t) => {
  const { token } = await prepared(t, 'revoked');
  const views = await viewsOf(open(t, node, { token }), 'revoked');

  await sinew('revoke', 'revoked', '--yes');
  await until(() => views.every((view) => view.get().state === 'closed'));
  assert.deepEqual(shown(views), ['denied 0', 'denied 0', 'denied 0']);
});

test('a lost permission leaves all views empty, and their loops are told', async (t) => {
  const { token } = await prepared(t, 'lost');
  const views = await viewsOf(open(t, node, { token }), 'lost');
  const changes = views[1].changes();

  await grant('lost', '--publish', 'elsewhere');
  await until(() => views.every((view) => view.get().state === 'closed'));
  assert.deepEqual(shown(views), ['denied 0', 'denied 0', 'denied 0']);

  assert.deepEqual(
    (await take(changes, 2)).map(({ type }) => type),
    ['incomplete', 'removed'],
  );
  await assert.rejects(changes.next(), { code: 'denied' });
});

test("a new deny removes its keys from a bucket's view", async (t) => {
  const { files, token, rights } = await prepared(t, 'narrow');
  await files.put('purged', 3);
  const [view] = await viewsOf(open(t, node, { token }), 'narrow');

  // This shows that the view has made its first comparison, which would find the hidden key too.
  await grant('cleaner', '--everything');
  await node.sinew('stream', 'purge', 'narrow', '--match', '$kv.narrow.purged', '--identity', 'cleaner.id');
  await until(() => !view.get().has('purged'));

  await grant('narrow', ...rights, '--deny', 'read=$kv.narrow.secret');
  await until(() => !view.get().has('secret'));
  assert.deepEqual([...view.get().keys()], ['public']);
});

test('a worker waits for a lost permission, and ends when its login is revoked', async (t) => {
  const mail = queue(open(t, node, { user: 'backend', password }), 'mail');
  await mail.push('ann');

  const rights = ['--consume', 'mail.workers', '--read', '$queue.mail.>'];
  const [done, warnings] = [[], []];
  const token = await grant('postman', '--secret', ...rights);
  const client = open(t, node, { token, onWarning: (warning) => warnings.push(warning.message) });
  const running = queue(client, 'mail').run((job) => void done.push(job.text));
  const ended = assert.rejects(running, { code: 'denied' });
  await until(() => done.length > 0);

  await grant('postman', '--publish', 'elsewhere');
  await until(() => warnings.some((text) => text.includes('waits for its permission')));
  await mail.push('bob');
  await grant('postman', ...rights);
  await until(() => done.includes('bob'));

  await sinew('revoke', 'postman', '--yes');
  await ended;
});
