// The console's checks, one after the other: `node console.js SINEW [CHECK...]`.

import { openBrowser, openPage } from './browser.js';
import * as uses from './checks/console.js';
import * as keys from './checks/keys.js';
import * as truth from './checks/truth.js';
import { Mesh } from './mesh.js';
import { securedRealm } from './realm.js';
import { yardWithoutOneNode } from './yard.js';

const ORDER = [
  ...['login', 'unheard', 'payloads', 'failingProvider', 'call', 'views', 'announcements', 'schema', 'versionsAndStreams', 'pool', 'deadLetters', 'jobsAndObjects', 'key', 'stream', 'disconnect', 'withoutPermission', 'everyPage'],
  ...['keyHeaders', 'keyWithCondition', 'keyExpiry', 'uneditableKeys', 'longHistory', 'removedBucket'],
  ...['axisLabels', 'listeners', 'otherTopic', 'oldFailures', 'instances', 'queueOnPhone', 'removedQueue', 'longTables', 'readOnly', 'unreadableLetters', 'lostLogin', 'lostPermission'],
  ...['pausedEvents', 'missingInConsole', 'missingNode', 'lostNodes'],
];

const checks = { ...uses, ...keys, ...truth };
const named = process.argv.slice(3);
const isChosen = (name) => named.length === 0 || ['login', ...named].includes(name);
const unknown = named.find((name) => !ORDER.includes(name));
if (unknown) throw new Error(`there is no check ${unknown}`);

const mesh = new Mesh(process.argv[2]);
const browser = await openBrowser();
let failed = false;
let realm;
try {
  const yard = await yardWithoutOneNode(mesh);
  realm = await securedRealm(mesh);
  const world = { ...(await openPage(browser, 'about:blank')), browser, realm, yard };
  world.page.on('dialog', (dialog) => dialog.accept());
  for (const name of ORDER.filter(isChosen)) {
    await world.page.setViewportSize({ width: 1440, height: 900 });
    const begin = performance.now();
    const error = await checks[name](world).catch((thrown) => thrown);
    console.log(error ? `FAILED  ${name}: ${error.stack}` : `ok      ${name}, ${((performance.now() - begin) / 1000).toFixed(1)} s`);
    failed ||= Boolean(error);
  }
} finally {
  await browser.close();
  await Promise.all(realm?.clients.map((client) => client.close()) ?? []);
  await mesh.end();
}
process.exit(failed ? 1 : 0);
