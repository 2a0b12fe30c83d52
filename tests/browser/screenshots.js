// The pictures of the documentation.

import { mkdirSync } from 'node:fs';
import { join } from 'node:path';

import { store } from './traffic.js';

const DESK = { width: 1440, height: 1000 };
const LOOKS = [
  { name: 'light', viewport: DESK, colorScheme: 'light' },
  { name: 'dark', viewport: DESK, colorScheme: 'dark' },
  { name: 'phone', viewport: { width: 390, height: 844 }, colorScheme: 'light' },
];
/** Time for the charts to fill, and for a redraw. */
const SETTLE_MS = 45_000;
const REDRAW_MS = 2000;

/** Writes `dashboard-light.png` and so on into `directory`. */
export async function screenshots({ page, mesh }, directory) {
  mkdirSync(directory, { recursive: true });
  await store(mesh);
  await page.waitForTimeout(SETTLE_MS);
  for (const { name, viewport, colorScheme } of LOOKS) {
    await page.setViewportSize(viewport);
    await page.emulateMedia({ colorScheme });
    await page.waitForTimeout(REDRAW_MS);
    await page.screenshot({ path: join(directory, `dashboard-${name}.png`) });
  }
  await page.setViewportSize(DESK);
  await page.fill('#find', 'square a number');
  await page.waitForTimeout(REDRAW_MS);
  await page.locator('.card:has(#find)').evaluate((card) => card.scrollIntoView());
  await page.screenshot({ path: join(directory, 'dashboard-streams.png') });
}
