// The search, other protocols, thinned topics and streams: in the dashboard and in `sinew top`.

import assert from 'node:assert/strict';

import { until } from '../browser.js';
import { store } from '../traffic.js';

/** Waits for a visible row whose cells, joined by `|`, match `pattern`. */
function row(page, id, pattern) {
  const matches = ([table, source]) =>
    [...document.querySelectorAll(`#${table} tbody tr`)].some(
      (tr) => tr.checkVisibility() && new RegExp(source).test([...tr.cells].map((td) => td.textContent).join('|')),
    );
  return until(page, `${pattern} in ${id}`, matches, [id, pattern.source]);
}

export async function search({ page, hostile }) {
  await page.keyboard.press('f');
  await page.keyboard.type('greeting');
  await row(page, 'found', /\|Greets .*\|1\|0\.\d\d$/);
  assert.equal(await page.textContent('#found td:nth-child(2)'), `Greets ${hostile.region}`);
  assert.equal(await page.isVisible('#services'), false);
  await page.fill('#find', 'volcano & #ash');
  await page.keyboard.press('Enter');
  await page.getByText('No service fits these words').waitFor();
  await page.keyboard.press('Escape');
  await row(page, 'services', /^math\.square/);
  await page.locator('#find').blur();
}

export async function protocols({ page, mesh }) {
  const events = await fetch(`http://${mesh.ip(3)}:4700/sub/quiet`);
  await row(page, 'client-table', /\|host-3\|http\|/);
  assert.match(await mesh.command(1, 'top', '--once'), /^host-3 .* http /m);
  await events.body.cancel();
}

export async function thinned({ page, mesh }) {
  await row(page, 'thinned', /^meters\.power\|host-2\|every 1 s\|[1-9]/);
  assert.doesNotMatch(await page.textContent('#drops'), /conflated/);
  assert.match(await mesh.command(1, 'top', '--once'), /^meters\.power +host-2 +1s +[1-9]/m);
}

/** A topic leaves the list when it gets a subscriber, even without another message. */
export async function subscribedLater({ page, mesh }) {
  await mesh.command(2, 'pub', 'once', 'x');
  await row(page, 'unheard', /^once\|/);
  await mesh.client(3, 'sub-once', ['sub', 'once']);
  await until(page, 'the topic to go', () => !document.getElementById('unheard').textContent.includes('once'));
}

export async function streams({ page, mesh }) {
  assert.equal(await page.isVisible('#storage'), false);
  await store(mesh);
  await row(page, 'streams', /^invoices\|stream\|120\|[\d.]+ KiB\|0$/);
  await row(page, 'consumers', /^thumbnails\|[^|]+\|3\|0\|0$/);
  await page.click('#pages a[href="#/nodes"]');
  await row(page, 'replicas', /^host-\d\|leader\|0\|[\d.]+ [MGT]iB$/);
  await row(page, 'replicas', /^host-\d\|follower\|/);
  const top = await mesh.command(1, 'top', '--once');
  for (const line of [/^invoices +stream +120 /m, /^thumbnails +\S+ +3 +0 +0$/m, /^host-\d +leader +0 +\d/m]) {
    assert.match(top, line);
  }
}

/** Runs after a node was killed. Every node has a replica. */
export async function replicaDown({ page, mesh }) {
  await row(page, 'replicas', /\|down\|/);
  await mesh.command(1, 'pub', 'invoices.new', 'x', '--level', 'durable');
  await row(page, 'replicas', /\|down\|[1-9]\d*\|–$/);
}
