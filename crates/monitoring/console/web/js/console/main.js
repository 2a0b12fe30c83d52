// Starts the console: logs in, and names its pages.

import { access, watchDenials } from './access.js';
import { get, send, showUnconfirmed } from './api.js';
import { buckets } from './buckets.js';
import { clients } from './clients.js';
import { dead } from './dead.js';
import { logIn } from './login.js';
import { services } from './services.js';
import { queues, streams } from './streams.js';
import { topics } from './topics.js';
import { card, note } from './ui.js';

export const liveUrl = async () => `.${(await (await send('POST', '/ticket', { body: '/live' })).json()).url}`;

/** @type {(frame: any) => import('../members.js').Mesh | undefined} */
export const mesh = (frame) => frame.mesh;

export const history = () => get('/history');

/** @type {import('../pages.js').Page} */
const notAllowed = (host) => host.append(card(note('This page needs a login with the permission manage for $admin.')));

export async function enter() {
  const { admin } = await logIn();
  for (const link of document.querySelectorAll('[data-site=console]')) link.removeAttribute('hidden');
  document.body.classList.toggle('no-live', !admin);
  addEventListener('hashchange', () => showUnconfirmed(false));
  const pages = { topics, services, streams, buckets, queues, dead, clients, access };
  if (admin) watchDenials();
  else for (const page of ['overview', 'clients', 'access', 'nodes', 'traffic', 'events']) pages[page] = notAllowed;
  return { pages, isLive: admin };
}
