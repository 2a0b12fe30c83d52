// The page as the admin server shows it: figures only. The HTTP listener serves `site-console.js` under this name.

import { byId } from './dom.js';
import { uplinkAlarms, watchUplinks } from './uplinks.js';

const POLL_MS = 5000;
const DENIED_MS = 60_000;

let [denied, deniedAt] = [Infinity, -Infinity];

/** @type {import('./members.js').Mesh | undefined} */
let members;

/** @type {(frame: any) => import('./members.js').Mesh | undefined} */
export const mesh = () => members;

/** @type {import('./problems.js').MayOpen} */
export const mayOpen = () => true;

export const liveUrl = async () => 'api/v1/live';

export const history = async () => (await fetch('api/v1/history')).json();

/** @returns {import('./problems.js').Alarm[]} */
export function alarms() {
  const href = byId('to-console').hidden ? '#/clients' : `${byId('console-link').getAttribute('href')}#/access`;
  const text = 'The access list denies clients of this node';
  const isDenying = performance.now() - deniedAt < DENIED_MS;
  return isDenying ? [{ key: 'denied', level: 'warning', text, href }, ...uplinkAlarms()] : uplinkAlarms();
}

async function readNode() {
  const node = await (await fetch('api/v1/node')).json();
  members = node.mesh ?? { missing: [], cut_off: false };
  if (node.access.denied > denied) deniedAt = performance.now();
  denied = node.access.denied;
  if (!node.console) return;
  const url = new URL(node.console);
  if (['0.0.0.0', '[::]'].includes(url.hostname)) url.hostname = location.hostname;
  byId('console-link').setAttribute('href', url.href);
  byId('to-console').hidden = false;
}

export async function enter() {
  const read = () => readNode().catch(() => (members = undefined));
  read();
  setInterval(() => byId('link').dataset.state === 'live' && read(), POLL_MS);
  watchUplinks();
  // The alarm about dead letters links to a page that only the console has.
  addEventListener('hashchange', () => location.hash === '#/dead' && location.replace('#/streams'));
  return { pages: {}, isLive: true };
}
