// The console of a secured mesh of three, used by clicks and typing alone.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { AppError, announce, presence, retained, serve } from 'sinew';

import { openPage } from '../browser.js';
import { judge } from './access.js';

export const PAGES = 'overview topics services streams buckets queues dead clients access nodes traffic events'.split(' ');

export const click = (page, name) => page.getByRole('link', { name, exact: true }).first().click();
export const press = (page, name) => page.getByRole('button', { name, exact: true }).click();
export const see = (page, text) => page.getByText(text).locator('visible=true').first().waitFor();
export const open = (page, name) => page.locator('#pages a', { hasText: name }).click();
export const fact = (page, name, value) => page.locator('.pane .facts div', { hasText: new RegExp(`^${name}${value}$`) }).waitFor();
export const picture = (page, name) => process.env.BROWSER_PICTURES && page.screenshot({ path: join(process.env.BROWSER_PICTURES, `${name}.png`) });

export async function logIn(page, user, password) {
  await page.getByLabel('User').fill(user);
  await page.getByLabel('Password').fill(password);
  await page.locator('#page').getByRole('button', { name: 'Log in' }).click();
}

export async function login({ page, context, realm }) {
  await page.goto(`${realm.admin}/?token=${realm.adminToken}`);
  await click(page, 'Open the console');
  await logIn(page, 'ops', 'wrong');
  await page.locator('.problem').waitFor();
  await logIn(page, 'ops', realm.passwords.ops);
  await see(page, /^Live$/);

  // The admin server has set its token, and the login has set nothing.
  assert.deepEqual((await context.cookies()).map(({ name }) => name), ['sinew_token']);
}

export async function unheard({ page, realm }) {
  await open(page, 'Topics');
  await page.locator('tr', { hasText: 'smoke' }).getByText('none').waitFor();
  await click(page, 'smoke');
  await see(page, 'Nobody listens to this topic.');
  await see(page, /subscribes to alarm\.>, which does not quite match/);
  await see(page, /siren asked for alarms\.>, but was denied: line \d+ does not allow it/);
  await page.locator('.pane .plot canvas').waitFor();
  const report = JSON.parse(await realm.sinew(1, 'pub', 'alarms.smoke', '0', '--json'));
  assert.equal(report.matched, 0, 'the console is no listener');
  await click(page, 'denied');
  await see(page, /clients\.siren = .*secret = "\.\.\."/);
}

export async function payloads({ page }) {
  await open(page, 'Topics');
  await click(page, 'door');
  await page.waitForFunction(() => document.querySelector('.payload img')?.naturalWidth === 1);
  await press(page, 'Hex');
  await see(page, '89 50 4e 47');
  await press(page, 'Clear the retained value');
  await page.getByRole('button', { name: 'Clear the retained value' }).waitFor({ state: 'hidden' });
  await page.locator('.pane').getByRole('textbox', { name: 'Payload' }).fill('{"id":12345678901234567891,"html":"<b onclick=1>"}');
  await page.locator('.pane').getByRole('button', { name: 'Publish' }).click();
  await press(page, 'JSON');
  await see(page, '"id": 12345678901234567891');
  assert.equal(await page.locator('b').count(), 0);
}

export async function failingProvider({ page, realm }) {
  await open(page, 'Overview');
  // Not earlier: a failing provider gets ever fewer calls, until the alarm ends.
  realm.startCalls();
  await page.getByRole('link', { name: /Service labels\.print fails/ }).click();
  // The state follows from the calls that are made while the page is open, and these reach every provider.
  const calls = setInterval(() => realm.api('POST', '/req/labels.print?strategy=all').then((reply) => reply.text()).catch(() => {}), 500);
  await page.locator('.pane tr', { hasText: 'host-3' }).getByText('failing').waitFor().finally(() => clearInterval(calls));
  await page.locator('.pane tr', { hasText: 'host-2' }).getByText('ok', { exact: true }).waitFor();
}

export async function call({ page }) {
  await page.getByLabel('Find by words').fill('capital letters');
  await see(page, 'Writes capital letters');
  await click(page, 'text.upper');
  await page.getByLabel('Request').fill('hello');
  await press(page, 'Call');
  await see(page, 'HELLO');
}

export async function views({ page, realm }) {
  // The siren was denied a subscription that matches this topic.
  const clients = [realm.client(2), realm.client(3)];
  const opened = clients.flatMap((client) => Array.from({ length: 6 }, () => retained(client, 'alarms.mode')));
  await Promise.all([...opened, presence(clients[1], 'rooms.')].map((view) => view.ready()));
  await realm.api('POST', '/pub/alarms.mode?retain', 'armed');

  await open(page, 'Topics');
  await page.locator('tr', { hasText: 'mode' }).getByRole('cell', { name: '12', exact: true }).waitFor();
  await click(page, 'mode');
  await fact(page, 'Listeners', 12);
  await see(page, /ops on host-3 has a live view of alarms\.mode/);
  assert.doesNotMatch(await page.textContent('.pane'), /Nobody listens|denied/);
  await picture(page, 'views');

  await page.locator('.pane p', { hasText: 'host-3' }).getByRole('link').click();
  await page.getByRole('region', { name: 'Live views' }).getByRole('row', { name: 'rooms. presence' }).waitFor();
  await picture(page, 'client');

  await Promise.all(opened.map((view) => view.close()));
  await page.goBack();
  await see(page, 'Nobody listens to this topic.');
}

export async function announcements({ page, realm }) {
  const [ann, crowd] = [realm.client(2), realm.client(3)];
  const me = await announce(ann, 'rooms.sales.ann', { metadata: { typing: 'yes', status: '<b>away</b>' }, showLogin: true });
  await Promise.all(Array.from({ length: 30 }, (_, n) => announce(crowd, `rooms.sales.guest${n + 10}`, { metadata: { typing: 'no' } })));

  await open(page, 'Services');
  const [services, announced] = ['Services', 'Announcements'].map((name) => page.getByRole('region', { name, exact: true }));
  await announced.getByRole('row', { name: 'rooms.sales.ann ops status: <b>away</b>, typing: yes 1' }).waitFor();
  await announced.getByText('rooms.sales.guest33').waitFor();
  assert.deepEqual(await services.getByRole('link').allTextContents(), ['labels.print', 'text.upper']);
  assert.equal(await page.locator('b').count(), 0);
  await picture(page, 'announcements');

  await click(page, 'rooms.sales.ann');
  await me.update({ typing: 'no' });
  await page.getByRole('region', { name: 'Announced instances' }).getByRole('row', { name: 'host-2 ops typing: no' }).waitFor();
  assert.equal(await page.getByRole('button', { name: 'Call', exact: true }).count(), 0);
  await picture(page, 'announcement');

  await press(page, 'Next');
  await announced.getByText('rooms.sales.guest39').waitFor();
}

export async function schema({ page, realm }) {
  const argument = { type: 'object', description: '<b>an order</b>' };
  await serve(realm.client(2), 'orders.create', () => 1, { version: '2', weight: 5, schema: { argument } });

  await page.goto(`${realm.http(1)}/#/services/orders.create`);
  await page.getByText('Argument of version 2').click();
  await page.getByText('"description": "<b>an order</b>"').waitFor();
  assert.equal(await page.getByText('Result of version 2').count(), 0);
  await picture(page, 'schema');
}

export async function versionsAndStreams({ page, realm }) {
  const client = realm.client(1);
  async function* words(request) {
    yield* ['one', 'two'];
    if (request.text === 'fail') throw new AppError(409, 'out of words');
    if (request.text === 'wait') await new Promise((resolve) => request.signal.addEventListener('abort', resolve));
  }
  await serve(client, 'text.words', () => 'all at once', { version: '1' });
  await serve(client, 'text.words', words, { version: '2', schema: { outputItem: { type: 'string' } } });

  await page.goto(`${realm.http(1)}/#/services/text.words`);
  await see(page, 'Items from the provider of version 2');
  const call = async (version, request) => {
    await page.getByRole('combobox', { name: 'Version' }).selectOption(version);
    await page.getByLabel('Request').fill(request);
    await press(page, 'Call');
  };
  await call('1', '');
  await see(page, 'Answered in');
  await see(page, 'all at once');

  // An answer is shown while its stream is still open.
  await call('2', 'wait');
  await page.getByRole('region', { name: 'Answers' }).getByRole('row', { name: '2 two' }).waitFor();
  await picture(page, 'stream-call');
  await press(page, 'Stop');
  await see(page, 'Stopped after');
  await call('2', 'fail');
  await see(page, /The stream failed after 2 answers .* error 409: out of words/);
  await call('2', '');
  await see(page, /^2 answers in/);
}

export async function pool({ page, realm }) {
  let finish;
  const finished = new Promise((resolve) => (finish = resolve));
  const [caller, ...workers] = [1, 2, 3].map(realm.client);
  for (const worker of workers) await serve(worker, 'agents.answer', () => finished, { concurrency: 1 });

  await page.goto(`${realm.http(1)}/#/services/agents.answer`);
  await fact(page, 'Free slots', 2);
  const calls = Array.from({ length: 7 }, () => caller.call('agents.answer', 0, { timeout: 60_000 }));
  try {
    await fact(page, 'Running calls', 2);
    await fact(page, 'Waiting calls', 5);
    await picture(page, 'pool');
  } finally {
    finish('done');
    await Promise.all(calls);
  }
  await fact(page, 'Waiting calls', 0);
}

export async function deadLetters({ page, realm }) {
  await open(page, 'Overview');
  await click(page, '2 dead letters to requeue or drop');
  await click(page, 'Number 1');
  await page.locator('.pane pre', { hasText: 'a.png' }).waitFor();
  await page.locator('.pane dd', { hasText: '<b>no image</b>' }).waitFor();
  await press(page, 'Requeue');
  await see(page, 'Dead letter 1 is back in thumbnails.');
  assert.match(await realm.sinew(2, 'queue', 'work', 'thumbnails', '--exec', 'cat', '--count', '1'), /a\.png/);
  await click(page, 'Number 2');
  await press(page, 'Drop');
  await see(page, 'No dead letters.');
  await open(page, 'Overview');
  await page.getByRole('link', { name: /dead letters? to/ }).waitFor({ state: 'detached' });
}

export async function jobsAndObjects({ page, realm }) {
  for (const job of ['c.png', 'd.png']) await realm.api('POST', '/push/thumbnails?key=ann', job);
  const { receipt } = await (await realm.api('POST', '/take/thumbnails?order-by=key')).json();
  await realm.api('POST', `/ack/${receipt}`, 'as=retry&delay=1h&error=disk full');
  await open(page, 'Queues');
  await click(page, 'thumbnails');
  await page.getByRole('row', { name: /retrying ann 1 .*disk full/ }).waitFor();
  await page.getByLabel('State', { exact: true }).selectOption('blocked');
  await page.getByText('disk full').waitFor({ state: 'detached' });
  await page.getByRole('row', { name: /blocked ann 0/ }).waitFor();
  await see(page, 'Unfinished jobs: 2.');
  await press(page, 'Cancel');
  await see(page, 'Nothing is blocked.');
  await see(page, 'Unfinished jobs: 1.');
  await page.getByRole('img', { name: 'The backlog over time' }).locator('canvas').waitFor();

  await realm.sinew(2, 'queue', 'schedule', 'thumbnails', 'sweep', 'all', '--cron', '0 3 29 2 *', '--time-zone', 'Asia/Tokyo');
  await page.getByRole('row', { name: /sweep 0 3 29 2 .*Tokyo/ }).waitFor();
  await page.getByRole('columnheader', { name: 'Owner' }).waitFor();
  await press(page, 'Unschedule');
  await see(page, 'No schedules.');

  await realm.sinew(2, 'object', 'put', 'files/plan.txt', '--file', 'package.json');
  await open(page, 'Streams');
  await click(page, 'OBJ_files');
  await page.getByRole('region', { name: 'Objects' }).getByText('plan.txt').waitFor();
}

export async function key({ page, realm }) {
  await open(page, 'Buckets');
  await click(page, 'settings');
  await click(page, 'currency');
  const value = page.getByRole('textbox', { name: 'Value' }).first();
  await page.getByRole('button', { name: 'Save' }).waitFor();
  await value.fill('CHF');
  await press(page, 'Save');
  await see(page, 'Saved as revision 2.');
  assert.equal((await realm.sinew(3, 'kv', 'get', 'settings/currency')).trim(), 'CHF');
  await page.getByRole('region', { name: 'History' }).getByText('EUR').waitFor();
  await realm.sinew(3, 'kv', 'put', 'settings/currency', 'SEK');
  await press(page, 'Save');
  await see(page, 'Somebody has changed this key meanwhile');

  await value.fill('NOK');
  const [question] = await Promise.all([page.waitForEvent('dialog'), press(page, 'Reload')]);
  assert.equal(question.message(), 'Discard what you have typed?');
  await page.getByRole('region', { name: 'History' }).getByText('SEK').waitFor();
  assert.equal(await value.inputValue(), 'SEK');
}

export async function stream({ page }) {
  await open(page, 'Overview');
  await page.getByRole('link', { name: /Consumer billing of orders falls behind/ }).click();
  await press(page, 'Next');
  await press(page, '270');
  await page.locator('.payload pre', { hasText: '"id": 270' }).waitFor();
}

export async function disconnect({ page }) {
  await open(page, 'Clients');
  await page.getByLabel('Search names').fill('alarm.>');
  await see(page, '1 client.');
  await page.getByRole('region', { name: 'Clients' }).getByRole('link').click();
  await press(page, 'Disconnect');
  await see(page, 'It is gone');
}

export async function withoutPermission({ browser, realm }) {
  const { page, context } = await openPage(browser, `${realm.http(1)}/`);
  await logIn(page, 'siren', realm.passwords.siren);
  await see(page, 'No topic that you may read');
  for (const name of PAGES) {
    await page.goto(`${realm.http(1)}/#/${name}`);
    await page.locator('#page :is(.note, .problem)').first().waitFor({ state: 'attached' });
    assert.doesNotMatch(await page.textContent('main'), /alarms\.smoke|labels|settings|thumbnails|host-\d/, name);
  }
  await page.goto(`${realm.http(1)}/#/buckets/settings/currency`);
  await see(page, /siren may not subscribe to \$kv\.settings\.currency/);
  assert.equal(await page.getByRole('button', { name: 'Save' }).count(), 0);
  await context.close();
}

export async function everyPage({ page, requests, console: said, realm }) {
  await page.setViewportSize({ width: 390, height: 844 });
  for (const [at, name] of ['topics/alarms.smoke', 'services/labels.print', 'services', 'services/rooms.sales.ann', 'streams/orders', 'buckets/settings/currency', 'clients', 'access'].entries()) {
    await page.emulateMedia({ colorScheme: at % 2 ? 'dark' : 'light' });
    await page.goto(`${realm.http(1)}/#/${name}`);
    await page.locator('#page tbody tr').first().waitFor();
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= 390), `${name} is too wide`);
    await judge(page, name);
  }
  const own = [realm.admin, realm.http(1)];
  assert.deepEqual(requests.filter((url) => !own.includes(new URL(url).origin)), []);
  assert.deepEqual(said.filter((line) => !/status of (401|412)/.test(line)), []);
}
