// The console's checks, one after the other: `node console.js SINEW`.

import { openBrowser, openPage } from './browser.js';
import * as checks from './checks/console.js';
import { Mesh } from './mesh.js';
import { securedRealm } from './realm.js';

const ORDER = ['login', 'unheard', 'payloads', 'failingProvider', 'call', 'views', 'announcements', 'pool', 'deadLetters', 'jobsAndObjects', 'key', 'stream', 'disconnect', 'withoutPermission', 'everyPage'];

const mesh = new Mesh(process.argv[2]);
const browser = await openBrowser();
let failed = false;
let realm;
try {
  realm = await securedRealm(mesh);
  const world = { ...(await openPage(browser, 'about:blank')), browser, realm };
  world.page.on('dialog', (dialog) => dialog.accept());
  for (const name of ORDER) {
    const error = await checks[name](world).catch((thrown) => thrown);
    console.log(error ? `FAILED  ${name}: ${error.stack}` : `ok      ${name}`);
    failed ||= Boolean(error);
  }
} finally {
  await browser.close();
  await Promise.all(realm?.clients.map((client) => client.close()) ?? []);
  await mesh.end();
}
process.exit(failed ? 1 : 0);
