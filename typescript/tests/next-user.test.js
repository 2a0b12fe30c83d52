// What a client keeps and what it drops when another user logs in.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { announce, disconnect, presence, renewToken, retained, serve, start } from 'sinew';
import { publishDurable, read, stream } from 'sinew/store';
import { all, open, relay, sinew, take, texts, until } from './nodes.js';
import { node, password, token } from './secured.js';

test('a logout empties the views, and only another login ends the announcements', async (t) => {
  const admin = open(t, node, { user: 'backend', password });
  await announce(admin, 'desk.board');
  await announce(admin, 'desk.hall');
  await admin.publishReported('desk.board', 'secret', { retain: true });

  const grant = async (name, pattern) => {
    const rights = ['--serve', 'desk.>', '--call', pattern, '--subscribe', pattern];
    return JSON.parse(await sinew('grant', name, '--secret', ...rights, '--yes', '--json')).token;
  };
  const [boss, clerk] = [await grant('boss', 'desk.>'), await grant('clerk', 'desk.hall')];

  let current = boss;
  const page = open(t, node, { token: () => current });
  const me = await announce(page, 'desk.boss', { showLogin: true });
  const procedure = await serve(page, 'desk.ring', () => 'rung');
  const views = [presence(page, 'desk.', { byName: true }), retained(page, 'desk.board')];
  await Promise.all(views.map((view) => view.waitComplete()));
  const keys = () => views.map((view) => [...view.get().keys()]);

  disconnect(page);
  assert.deepEqual(keys(), [[], []]);
  start(page);
  await until(() => me.isAnnounced && views.every((view) => view.get().state === 'live') && keys()[0].length === 4);
  assert.deepEqual(keys(), [['desk.board', 'desk.boss', 'desk.hall', 'desk.ring'], ['desk.board']]);
  const changes = views[0].changes();

  // This user logs out before the client has learned who it is.
  disconnect(page);
  await assert.rejects(me.update({}), { code: 'denied', message: /logged out/ });
  start(page);
  const unknown = assert.rejects(announce(page, 'desk.unknown'), { code: 'denied' });
  disconnect(page);

  current = clerk;
  const early = announce(page, 'desk.early');
  start(page);
  await Promise.all([unknown, early, announce(page, 'desk.clerk')]);
  await assert.rejects(me.update({}), { code: 'denied', message: /another user/ });

  await views[0].waitComplete();
  await assert.rejects(views[1].ready(), { code: 'denied' });
  assert.deepEqual(keys(), [['desk.hall'], []]);
  const removed = (await take(changes, 3)).map(({ type, key }) => `${type} ${key}`);
  assert.deepEqual(removed.sort(), ['removed desk.board', 'removed desk.boss', 'removed desk.ring']);

  await until(() => procedure.isAnnounced);
  const others = presence(admin, 'desk.', { byName: true });
  await others.waitComplete();
  assert.deepEqual([...others.get().keys()], ['desk.board', 'desk.clerk', 'desk.early', 'desk.hall', 'desk.ring']);
});

test('a reconnect with the token of another user ends the announcements, and a newer token does not', async (t) => {
  const link = await relay(t, node);
  let user = 'ann';
  let seconds = 600;
  const client = open(t, link, { token: () => token(user, seconds++) });
  const me = await announce(client, 'open.switch.ann');

  const before = client.status.get();
  link.cut();
  await until(() => client.status.get() !== before && me.isAnnounced);

  user = 'ben';
  link.cut();
  await assert.rejects(me.waitClosed(), { code: 'denied' });
});

test('a renewal that needs a new connection shows no leave', async (t) => {
  const rights = ['--serve', 'shift.>', '--yes', '--json'];
  const lasting = JSON.parse(await sinew('grant', 'nurse', '--secret', ...rights)).token;
  const page = open(t, node, { token: () => lasting });
  const me = await announce(page, 'shift.nurse');

  const room = presence(open(t, node, { user: 'backend', password }), 'shift.');
  await room.waitComplete();
  const sizes = new Set();
  room.subscribe(({ size }) => sizes.add(size));

  // A token without an expiry cannot be replaced on its connection.
  await renewToken(page);
  await until(() => me.isAnnounced);
  await me.update({ state: 'renewed' });
  await until(() => [...room.get().values()][0]?.metadata.state === 'renewed');
  assert.deepEqual([...sizes], [1]);
});

test('the next user gets no unread message that only the former user may read', async (t) => {
  const admin = open(t, node, { user: 'backend', password });
  await stream(admin, 'files').create();
  const grant = async (name, ...rights) =>
    JSON.parse(await sinew('grant', name, '--secret', '--subscribe=files.>', ...rights, '--yes', '--json')).token;
  const owner = await grant('owner', '--read=files.>');
  const guest = await grant('guest', '--read=files.>', '--deny=read=files.secret');
  const stranger = await grant('stranger', '--no-read');

  let current = owner;
  const page = open(t, node, { token: () => current });
  const logIn = (next) => (disconnect(page), (current = next), start(page));
  const live = page.subscribe('files.>');
  await live.ready();
  for (const name of ['one', 'secret', 'two', 'secret']) await publishDurable(admin, `files.${name}`, name);

  const [followed, refused, finite] = [true, true, false].map((follow) => read(page, 'files.>', { follow }));
  for (const feed of [live, followed, refused, finite]) assert.deepEqual(texts(await take(feed, 1)), ['one']);

  logIn(guest);
  await live.ready();
  await publishDurable(admin, 'files.three', 'three');
  assert.deepEqual(texts(await take(live.events(), 2)), ['resumed', 'three']);
  assert.deepEqual([texts(await take(followed, 2)), followed.missed], [['two', 'three'], 0]);
  await assert.rejects(all(finite), { code: 'denied' });

  logIn(stranger);
  await assert.rejects(refused.next(), { code: 'denied' });
});
