// The table of the links to other realms.

import assert from 'node:assert/strict';
import { join } from 'node:path';

import { openPage, until } from '../browser.js';

/** A leaf of node 1 shows its link, and a copy for which the hub has no stream. */
export async function uplinks({ page: hub, browser, mesh }) {
  assert.equal(await hub.isVisible('#uplinks'), false);
  const identity = join(mesh.directory, 'leaf.id');
  await mesh.command(1, 'key', 'new', '--identity', identity);
  const ip = mesh.ip(8);
  const own = ['--data-dir', join(mesh.directory, 'leaf.data'), '--admin', `${ip}:4600`, '--listen', mesh.server(8)];
  const leaf = await mesh.startWith('node-leaf', [...own, '--mesh', 'off', '--uplink', identity, '--hub', mesh.server(1)]);
  await mesh.command(8, 'stream', 'create', 'log', '--topics', 'ship.log', '--to-hub');
  await mesh.command(8, 'pub', 'ship.log', 'x', '--level', 'durable');
  const { page, context, console: said } = await openPage(browser, `${mesh.page(8)}/`);
  try {
    await until(page, 'the link and its stalled copy', () => {
      const cells = [...document.querySelectorAll('#uplink-table td')].map((td) => td.textContent);
      return /\|hub\|up\|.*\|log to hub: 1\|log: the hub says: /.test(cells.join('|'));
    });
    await until(page, 'an alarm', () => document.querySelector('#alarms').textContent.includes('copy of log does not advance'));
    assert.equal(await page.isVisible('#uplinks'), true);
    assert.deepEqual(said, []);
  } finally {
    await context.close();
    leaf.kill();
  }
}
