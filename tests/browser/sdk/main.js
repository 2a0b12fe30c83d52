// The TypeScript package in Chromium, while everything happens that can happen to a page: `node sdk/main.js SINEW`.

import { Mesh } from '../mesh.js';
import { isWhole, STEPS } from './checks.js';
import { openSite } from './site.js';
import { Tab } from './tab.js';

const mesh = new Mesh(process.argv[2]);
let site;
let tab;

async function check(world) {
  for (const [name, step] of Object.entries(STEPS)) {
    await step(world);
    const { stored, gaps } = await isWhole(world);
    console.log(`ok      ${name}: ${stored} stored messages, and ${gaps} gaps in live messages`);
  }
}

for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => mesh.end().then(() => process.exit(1)));
try {
  site = await openSite(mesh);
  tab = await Tab.open(mesh);
  await Promise.race([check({ ...site, mesh, tab }), site.backend.tick()]);
} catch (error) {
  const page = await tab?.run('({ statuses: seen.statuses.slice(-10), lifecycle: seen.lifecycle })').catch(String);
  console.log('FAILED ', error, page, tab?.uncaught, mesh.lastWords());
  process.exitCode = 1;
}

await tab?.close();
// The backend's last ticks may have been lost with a node that a check has stopped.
await site?.backend.client.close().catch(() => undefined);
await mesh.end();
process.exit();
