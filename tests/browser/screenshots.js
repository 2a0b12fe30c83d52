// The pictures of the manual, of a healthy mesh with the traffic of examples/demo: `node screenshots.js SINEW`.
// With a directory as well, it writes every page there instead, light and dark, wide and narrow.

import { spawn } from 'node:child_process';
import { symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { openBrowser, openPage } from './browser.js';
import { Mesh } from './mesh.js';

const [DESK, PHONE] = [{ width: 1440, height: 900 }, { width: 390, height: 844 }];
const REGIONS = ['eu-west', 'eu-west', 'us-east', 'us-east', 'ap-south'];
const PAGES = ['overview', 'topics/meters.house', 'services/text.upper', 'streams/orders', 'buckets/settings/limits', 'queues/thumbnails', 'dead', 'clients', 'access', 'nodes', 'traffic', 'events'];

const [sinew, everything] = process.argv.slice(2);
const inRepository = (path) => fileURLToPath(new URL(`../../${path}`, import.meta.url));
const mesh = new Mesh(sinew);
const browser = await openBrowser();
let demo;
try {
  await Promise.all(REGIONS.map((region, index) => mesh.start(index + 1, region)));
  symlinkSync(sinew, join(mesh.directory, 'sinew'));
  const env = { ...process.env, PATH: `${mesh.directory}:${process.env.PATH}` };
  demo = spawn(inRepository('examples/demo'), REGIONS.map((_, index) => mesh.server(index + 1)), { env, stdio: 'inherit' });
  const { page } = await openPage(browser, `http://${mesh.ip(1)}:4700/#/topics`, { viewport: DESK });
  const take = async (path, name, waitMs) => {
    await page.goto(`http://${mesh.ip(1)}:4700/#/${name}`);
    await page.waitForTimeout(waitMs);
    if (demo.exitCode !== null) throw new Error('the demo has ended');
    await page.screenshot({ path });
  };
  if (everything) {
    await page.waitForTimeout(10_000);
    for (const name of PAGES) {
      for (const [index, [viewport, colorScheme]] of [DESK, PHONE].flatMap((size) => [[size, 'light'], [size, 'dark']]).entries()) {
        await page.setViewportSize(viewport);
        await page.emulateMedia({ colorScheme });
        await take(join(everything, `${name.split('/')[0]}-${viewport.width}-${colorScheme}.png`), name, index === 0 ? 2000 : 200);
      }
    }
  } else {
    await take(inRepository('docs/images/dashboard-light.png'), 'overview', 70_000);
    await take(inRepository('docs/images/dashboard-streams.png'), 'streams/orders', 2000);
    await page.emulateMedia({ colorScheme: 'dark' });
    await take(inRepository('docs/images/dashboard-dark.png'), 'topics/meters.house', 20_000);
    await page.setViewportSize(PHONE);
    await page.emulateMedia({ colorScheme: 'light' });
    await take(inRepository('docs/images/dashboard-phone.png'), 'overview', 2000);
  }
} finally {
  demo?.kill();
  await browser.close();
  await mesh.end();
}
