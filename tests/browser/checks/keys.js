// The console's editor of keys changes only what the user has changed.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

import { click, fact, picture, press, see } from './console.js';

const field = (page, name) => page.getByRole('textbox', { name }).first();

/** @param {any} world @param {string} name the bucket and the key @param {string} value */
async function edit({ page, realm }, name, value) {
  await page.goto(`${realm.http(1)}/#/buckets/${name}`);
  await page.getByRole('heading', { name: name.split('/')[1], exact: true }).waitFor();
  await page.getByRole('button', { name: 'Save' }).waitFor();
  await field(page, 'Value').fill(value);
}

export async function keyHeaders({ page, realm }) {
  const headers = ['Author=José', 'Tag=a', 'Tag=b', 'Content-Type=text/plain; charset=utf-8', 'Pad= x '];
  await realm.api('PUT', `/kv/notes/plan?${new URLSearchParams(headers.map((header) => ['header', header]))}`, new TextEncoder().encode('old'));
  const newest = async () => (await (await realm.api('GET', '/streams/notes/messages?limit=1')).json()).messages[0];
  const before = await newest();

  await edit({ page, realm }, 'notes/plan', 'new');
  await page.getByRole('button', { name: 'Save' }).press('Enter');
  await see(page, 'Saved as revision 2.');
  assert.equal(await page.evaluate(() => document.activeElement.textContent), 'Save');
  const after = await newest();
  assert.deepEqual([after.payload, after.headers, after.headers.Tag], ['new', before.headers, ['a', 'b']]);
  await picture(page, 'key');

  await press(page, 'Reload');
  await page.getByText('Saved as revision').waitFor({ state: 'detached' });
}

export async function keyWithCondition({ page, realm }) {
  await realm.api('PUT', '/streams/locks?kind=bucket');
  await realm.sinew(1, 'pub', '$kv.locks.door', 'old', '--level', 'durable', '--header', 'Nats-Expected-Last-Subject-Sequence=0', '--header', 'Tag=a');
  await edit({ page, realm }, 'locks/door', 'new');
  assert.equal(await field(page, 'Headers').inputValue(), 'Tag=a');
  await press(page, 'Save');
  await see(page, 'Saved as revision 2.');
}

export async function keyExpiry({ page, realm }) {
  await realm.api('PUT', '/kv/leases/lease?ttl=1h', 'old');
  await edit({ page, realm }, 'leases/lease', 'new');
  const time = '(\\d{4}-\\d\\d-\\d\\d )?\\d\\d:\\d\\d:\\d\\d';
  await fact(page, 'Expires', time);
  const [request] = await Promise.all([page.waitForRequest((one) => one.method() === 'PUT'), press(page, 'Save')]);
  await see(page, 'Saved as revision 2.');
  await fact(page, 'Expires', time);
  const left = Number.parseInt(new URL(request.url()).searchParams.get('ttl'));
  assert.ok(left > 3_000_000 && left < 3_600_000, `the time that is left, not ${left} ms`);
}

export async function uneditableKeys({ page, realm }) {
  const keys = { logo: [Uint8Array.of(255, 0), 'This value is binary'], letter: ['a\r\nb', 'carriage returns'], signed: ['x', 'would damage a header', '?header=Signature=a%01b'] };
  for (const [sample, reason] of [['alone', 'into plain lists'], ['mask', 'NaN or infinity']]) {
    const payload = readFileSync(new URL(`../../../crates/base/wire/tests/wire/stored/arrays-1/${sample}`, import.meta.url));
    keys[sample] = [payload, reason, '?header=Sinew-Kind=arrays'];
  }
  for (const [key, [value, , query = '']] of Object.entries(keys)) await realm.api('PUT', `/kv/files/l.${key}${query}`, value);
  await realm.api('PUT', '/kv/files/other', 'x');
  await page.goto(`${realm.http(1)}/#/buckets/files`);
  const [filter, other] = [page.getByLabel('Only keys like'), page.getByRole('link', { name: 'other' })];
  await other.waitFor();
  await filter.fill('l.*');
  await other.waitFor({ state: 'detached' });
  for (const [key, [, reason]] of Object.entries(keys)) {
    await click(page, `l.${key}`);
    await see(page, reason);
    assert.equal(await filter.inputValue(), 'l.*');
    await picture(page, `key-${key}`);
    await press(page, 'Delete');
    await see(page, 'Deleted.');
    assert.equal((await realm.api('GET', `/kv/files/l.${key}`)).status, 404);
  }
}

export async function longHistory({ page, realm }) {
  await realm.api('PUT', '/streams/counters?kind=bucket&keep-last=2000');
  await realm.sinew(1, 'pub', '$kv.counters.visits', '{{n}}', '--template', '--count', '1100', '--level', 'durable');
  await page.goto(`${realm.http(1)}/#/buckets/counters/visits`);
  const first = (revision) => page.getByRole('region', { name: 'History' }).locator('tbody tr').first().getByRole('button', { name: revision, exact: true });
  await first('1100').waitFor();
  await press(page, 'Older');
  await first('1050').click();
  await page.locator('.payload pre', { hasText: '1050' }).waitFor();
  await press(page, 'Newer');
  await first('1100').waitFor();
}

export async function removedBucket({ page, realm }) {
  await realm.api('PUT', '/kv/drafts/one', 'old');
  await edit({ page, realm }, 'drafts/one', 'new');
  await realm.sinew(1, 'stream', 'rm', 'drafts');
  // The node of the page knows it too.
  await page.locator('.pane .problem').first().waitFor();
  await page.getByText('Add a key').waitFor({ state: 'hidden' });
  await press(page, 'Save');
  await page.locator('form .problem').waitFor();
  await picture(page, 'removed-bucket');
  assert.equal((await realm.api('GET', '/streams/drafts')).status, 404);
}
