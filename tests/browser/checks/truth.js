// The console says nothing that is false or out of date, and offers only what works.

import assert from 'node:assert/strict';
import { AppError, announce, retained, serve } from 'sinew';

import { openPage, until } from '../browser.js';
import { click, fact, logIn, open, picture, press, see } from './console.js';

/** A frame lists a lost node for 60 s. */
const MISSING_MS = 120_000;

const hidden = (locator) => locator.first().waitFor({ state: 'hidden' });

/** Opens a page of its own for `work`. @param {any} browser @param {string} url @param {(page: any) => Promise<any>} work */
async function inNewPage(browser, url, work) {
  const { page, context, console: said } = await openPage(browser, url);
  try {
    await work(page);
    assert.deepEqual(said.filter((line) => line.startsWith('uncaught')), []);
  } finally {
    await context.close();
  }
}

/** Runs in the page, and notes each text that is drawn whole as a label of a vertical axis. */
function noteLabels() {
  const { fillText } = CanvasRenderingContext2D.prototype;
  globalThis.labels = [];
  CanvasRenderingContext2D.prototype.fillText = function (text, x, y) {
    if (this.textAlign === 'right' && x >= this.measureText(text).width) globalThis.labels.push(text);
    fillText.call(this, text, x, y);
  };
}

export async function axisLabels({ page, realm }) {
  await page.evaluate(noteLabels);
  for (const [topic, label, ...values] of [['meters.large', '1,400,000', '1300000', '1500000'], ['meters.small', '0.00016', '0.00015', '0.00017']]) {
    await page.goto(`${realm.http(1)}/#/topics/${topic}`);
    await see(page, 'Waiting for its next message.');
    for (const value of values) {
      await realm.api('POST', `/pub/${topic}`, value);
      await page.locator('.payload pre', { hasText: value }).waitFor();
    }
    await until(page, `the label ${label}`, (wanted) => globalThis.labels.includes(wanted), label);
    await picture(page, topic);
  }
}

export async function listeners({ page, realm }) {
  const client = realm.client(3);
  const typo = await client.subscribe('home.ktichen.temp');
  await page.goto(`${realm.http(1)}/#/topics/home.kitchen.temp`);
  await see(page, /subscribes to home\.ktichen\.temp, which does not quite match/);

  await page.goto(`${realm.http(1)}/#/topics/orders.new`);
  await fact(page, 'Listeners', 1);
  await see(page, 'The stream orders stores this topic.');

  const wide = await Promise.all(['>', '*.alerts'].map((pattern) => client.subscribe(pattern)));
  try {
    await page.goto(`${realm.http(1)}/#/topics/yard.alerts`);
    await see(page, 'ops on host-3 subscribes to >');
    await see(page, 'ops on host-3 subscribes to *.alerts');
  } finally {
    await Promise.all([typo, ...wide].map((subscription) => subscription.close()));
  }
}

export async function otherTopic({ page, realm }) {
  const view = retained(realm.client(2), 'doors.front');
  await view.ready();
  await page.goto(`${realm.http(1)}/#/topics/doors.front`);
  await fact(page, 'Live views among them', 1);
  await fact(page, 'Listeners', 1);
  await click(page, 'Close');
  await page.getByText('Publish on another topic').click();
  await page.getByRole('textbox', { name: 'Topic' }).fill('doors.front');
  await page.getByLabel('Retain').check();
  await press(page, 'Publish');
  await see(page, /A retained value needs a payload.*Clear the retained value/);
  await page.getByRole('textbox', { name: 'Payload' }).fill('open');
  await press(page, 'Publish');
  await see(page, 'Published to 1 listener.');
  await view.close();
}

export async function pausedEvents({ browser, yard }) {
  await inNewPage(browser, `${yard.console}/#/events`, async (page) => {
    const publish = (topic) => fetch(`${yard.console}/pub/${topic}`, { method: 'POST', body: 'x' });
    // The node reports events only once it knows of the viewer, and it reports itself from then on.
    await page.locator('#node-table td', { hasText: 'yard-1' }).waitFor({ state: 'attached' });
    await publish('before');
    await page.locator('#event-table').getByText('before').waitFor();
    await press(page, 'Pause');
    for (const topic of ['first', 'second']) {
      await publish(topic);
      await page.locator('#by-topic td', { hasText: topic }).waitFor({ state: 'attached' });
    }
    await see(page, 'Paused: 2 newer ones are not shown.');
  });
}

export async function oldFailures({ page, realm }) {
  const fail = () => Promise.reject(new AppError(422, 'José is away'));
  await serve(realm.client(2), 'desk.ask', fail);
  assert.equal((await realm.api('POST', '/req/desk.ask')).status, 502);
  await page.goto(`${realm.http(1)}/#/services/desk.ask`);
  const provider = page.getByRole('region', { name: 'Providers' });
  await provider.getByText('failed earlier, no new calls').waitFor();
  await press(page, 'Call');
  await page.locator('.payload .facts').getByText('José is away').waitFor();
  await fact(page, 'Error code', 422);
  await provider.getByText('failing').waitFor();
}

export async function instances({ page, realm }) {
  const client = realm.client(2);
  for (const tab of ['1', '2', '3', '4', '5']) await announce(client, 'desks.ann', { metadata: { tab }, showLogin: true });
  await page.goto(`${realm.http(1)}/#/services/desks.ann`);
  for (const tab of [1, 2, 3, 4, 5]) await page.getByRole('region', { name: 'Announced instances' }).getByText(`tab: ${tab}`).waitFor();
  await picture(page, 'instances');
  await click(page, 'Close');
  const list = page.getByRole('region', { name: 'Announcements', exact: true });
  await list.getByRole('row', { name: /^desks\.ann ops tab: \d 5$/ }).waitFor();
  await list.getByText(/\d more, not shown here/).waitFor();
  await picture(page, 'instances-listed');
}

export async function queueOnPhone({ browser, realm }) {
  for (const job of ['a', 'b']) await realm.api('POST', '/push/mail?delay=1h&key=a-customer-with-a-rather-long-name', job);
  await realm.api('POST', '/take/mail?wait=1s');
  await realm.api('DELETE', '/jobs/mail/1');
  await inNewPage(browser, `${realm.http(1)}/#/queues/mail`, async (page) => {
    await logIn(page, 'ops', realm.passwords.ops);
    for (const name of ['Delayed or retrying', 'Cancelled or expired']) await page.getByRole('columnheader', { name }).waitFor();
    await picture(page, 'queue');
    await page.setViewportSize({ width: 390, height: 844 });
    const parts = [page.getByRole('button', { name: 'Cancel' }), page.getByRole('region', { name: 'Progress' })];
    const [button, table] = await Promise.all(parts.map((part) => part.boundingBox()));
    assert.ok(button.x + button.width <= table.x + table.width, 'the button is whole');
    await parts[1].scrollIntoViewIfNeeded();
    await picture(page, 'queue-phone');
  });
}

export async function removedQueue({ page, realm }) {
  await realm.api('PUT', '/streams/parcels?kind=queue');
  await page.goto(`${realm.http(1)}/#/queues/parcels`);
  await see(page, 'Unfinished jobs: 0.');
  await page.getByText('Add a job').click();
  await press(page, 'Add');
  await see(page, 'Stored as job 1.');

  await realm.sinew(1, 'stream', 'rm', 'parcels');
  await hidden(page.getByText('Add a job'));
  await hidden(page.getByRole('button', { name: 'Remove' }));
}

export async function longTables({ page }) {
  await page.evaluate(async () => {
    const [{ Table }, { paged, table }] = await Promise.all(['tables', 'console/ui'].map((name) => import(`/dashboard/js/${name}.js`)));
    const rows = ['a', 'b', 'c'].map((key) => ({ key }));
    const [figures, pages] = ['of-figures', 'of-pages'].map((id) => document.querySelector('main').appendChild(Object.assign(document.createElement('div'), { id })));
    const key = (row) => row.key;
    new Table(figures, { name: 'Keys', columns: [{ label: 'Key', value: key, text: key }], descending: false, empty: '', limit: 2 }).update(rows);
    const list = table('Keys', [['Key', key]], key);
    const pager = paged(list, 2);
    pages.append(list.element, pager.element);
    pager.show(rows);
  });
  for (const place of ['#of-figures', '#of-pages'].map((id) => page.locator(id))) {
    await place.getByText('1 to 2 of 3').waitFor();
    await place.getByRole('button', { name: 'Next' }).click();
    await place.getByText('3 to 3 of 3').waitFor();
    assert.deepEqual(await place.locator('td').allTextContents(), ['c']);
    await place.evaluate((element) => element.remove());
  }
}

export async function readOnly({ browser, realm }) {
  const { secret } = await realm.operator('grant', 'reader', '--secret', '--subscribe', '>', '--subscribe', '$kv.>', '--subscribe', '$queue.>', '--manage', '$admin', '--yes');
  await inNewPage(browser, `${realm.http(1)}/`, async (page) => {
    await logIn(page, 'reader', secret);
    await see(page, /^Live$/);
    const pages = { 'topics/sensors.kitchen.temp': '21.5', 'services/text.upper': /may not/, streams: 'orders', 'buckets/settings/currency': 'Expires', 'queues/mail': 'Unfinished jobs' };
    for (const [name, text] of Object.entries(pages)) {
      await page.goto(`${realm.http(1)}/#/${name}`);
      await see(page, text);
      const offers = await page.locator('#page :is(button, summary):visible').allTextContents();
      assert.deepEqual(offers.filter((offer) => /Create|Publish|Call|Add|Save|Delete|Remove|Cancel/.test(offer)), [], name);
    }
  });
}

export async function unreadableLetters({ browser, realm }) {
  const { secret } = await realm.operator('grant', 'watcher', '--secret', '--subscribe', '>', '--manage', '$admin', '--yes');
  await realm.api('POST', '/push/faxes', 'a');
  await realm.api('POST', `/ack/${(await (await realm.api('POST', '/take/faxes')).json()).receipt}?as=dead`);
  await inNewPage(browser, `${realm.http(1)}/`, async (page) => {
    await logIn(page, 'watcher', secret);
    await see(page, /dead letters?, which your login may not read/);
    assert.equal(await page.getByRole('link', { name: /dead letter/ }).count(), 0);
  });
}

export async function lostLogin({ browser, realm }) {
  const grant = (name) => realm.operator('grant', name, '--secret', '--subscribe', 'sensors.>', '--manage', '$admin', '--yes');
  const cases = [
    ['ann', 'topics/sensors.kitchen.temp', '21.5', () => grant('ann')],
    ['bob', 'overview', 'host-1: up', () => realm.operator('revoke', 'bob', '--yes')],
  ];
  for (const [user, name, data, change] of cases) {
    const { secret } = await grant(user);
    await inNewPage(browser, `${realm.http(1)}/#/${name}`, async (page) => {
      await logIn(page, user, secret);
      await see(page, data);
      await change();
      await see(page, /Your login is no longer accepted: ./);
      await page.getByLabel('Password').waitFor();
      assert.ok(!(await page.textContent('main')).includes(data));
      await picture(page, `login-${user}`);
    });
  }
}

export async function lostPermission({ browser, realm }) {
  const { secret } = await realm.operator('grant', 'eve', '--secret', '--subscribe', 'sensors.>', '--manage', '$admin', '--yes');
  await inNewPage(browser, `${realm.http(1)}/#/overview`, async (page) => {
    await logIn(page, 'eve', secret);
    await see(page, 'host-1: up');
    await realm.operator('grant', 'eve', '--subscribe', 'sensors.>', '--yes');
    await see(page, /This page needs a login with the permission manage/);
    assert.ok(!(await page.textContent('main')).includes('host-1: up'));

    await page.goto(`${realm.http(1)}/#/topics/sensors.kitchen.temp`);
    await see(page, '21.5');
    assert.doesNotMatch(await page.innerText('main'), /Not allowed|does not show the present/);
  });
}

/** @param {any} page */
async function seeMissing(page) {
  await page.locator('#alarms').getByText('Node yard-3 is missing').waitFor({ timeout: MISSING_MS });
  assert.doesNotMatch(await page.textContent('#alarms'), /No alarms/);
  await see(page, '2 of 3');
  await picture(page, 'missing');
  await open(page, 'Nodes');
  await page.getByRole('row', { name: /^yard-3 – missing( –)+$/ }).waitFor();
  await open(page, 'Overview');
}

export async function missingInConsole({ browser, yard }) {
  await inNewPage(browser, `${yard.console}/`, seeMissing);
}

export async function missingNode({ browser, yard }) {
  await inNewPage(browser, `${yard.admin}/`, async (page) => {
    await seeMissing(page);
    await yard.forget('yard-3');
    await hidden(page.locator('#alarms').getByText('yard-3'));
    await see(page, 'No alarms');
  });
}

export async function lostNodes({ browser, yard }) {
  await fetch(`${yard.console}/pub/gate?retain`, { method: 'POST', body: 'closed' });
  await inNewPage(browser, `${yard.console}/#/topics/gate`, (topic) =>
    inNewPage(browser, `${yard.console}/#/nodes`, async (page) => {
      await see(topic, 'closed');
      await see(topic, /^Live$/);
      await page.getByRole('row', { name: /^yard-2 .*up .*MiB/ }).waitFor();
      yard.nodes[1].kill('SIGKILL');
      await page.getByRole('row', { name: /^yard-2 \S+ lost( –)+$/ }).waitFor();

      await open(page, 'Overview');
      yard.nodes[0].kill('SIGSTOP');
      await see(page, 'yard-1: unknown');
      await see(page, 'Alarms are not known');
      await see(topic, 'this may be out of date');
      // Only a page that is drawn from the live figures says that they are old.
      await topic.locator('#outdated:not([hidden])').waitFor({ state: 'attached' });
      assert.ok(await topic.locator('#outdated').isHidden());
      await picture(page, 'stalled');

      yard.nodes[0].kill('SIGKILL');
      await see(page, 'Offline');
      await see(page, 'this page does not show the present');
      assert.doesNotMatch(await page.innerText('main'), /No alarms|yard-1|Events\/s/);
      await hidden(topic.locator('.pane .payload'));
      await see(topic, 'the node does not answer');
      await picture(page, 'offline');
      await picture(topic, 'offline-topic');
    }),
  );
}
