// Services and announcements: a search, the providers and the load of one, and a form to call it.

import { count, latency, short } from '../format.js';
import { address } from '../pages.js';
import { get, me, path, send } from './api.js';
import { editor, headersOf, viewer } from './payload.js';
import { badge, bar, card, detail, facts, fill, form, h, lacking, link, note, pager, poll, search, split, status, table } from './ui.js';

/** A provider's state follows from its calls in about this time. */
const RECENT_MS = 30_000;

/** Announcements on one page. The node reads the state of each. */
const PAGE = 25;

/** An announcement's metadata as one line. @param {{ metadata: Record<string, string> }} instance */
const stateOf = ({ metadata }) => Object.entries(metadata).map(([key, value]) => `${key}: ${value}`).join(', ') || '–';

/** The names that are announced and serve nothing, such as users who are online. @param {HTMLInputElement} words @param {AbortSignal} signal */
function announcements(words, signal) {
  const [outcome, pages] = [status(), pager(() => refresh())];
  const lines = (row, text) => [...new Set(row.states.map(text))].map((line) => h('div', {}, line));
  const list = table(
    'Announcements',
    [
      ['Name', (row) => link(row.name, address('services', row.name)), 'wrap'],
      ['Login', (row) => lines(row, (one) => one.login ?? '–'), 'extra'],
      ['State', (row) => lines(row, stateOf), 'wrap extra'],
      ['Instances', (row) => count(row.instances), 'num'],
    ],
    (row) => row.name,
  );

  const element = card(h('h2', {}, 'Announcements'), list.element, pages.element, outcome);
  element.classList.add('absent');
  const refresh = poll(signal, 5000, outcome, async () => {
    const q = words.value.trim();
    const { services: rows, next } = await get('/services', { kind: 'announcements', q, after: !q && pages.start(), limit: PAGE }, signal);
    list.show(rows);
    pages.show(next);
    element.classList.toggle('absent', rows.length === 0 && pages.element.hidden);
    return 'These names are announced, and serve no calls.';
  });
  return { element, choose: list.choose, reset: pages.reset };
}

/** @type {import('../pages.js').Page} */
export function services(host, signal) {
  const [outcome, pages] = [status(), pager(() => refresh())];
  const words = search('Find by words: print a label', () => Promise.all([pages.reset(), announced.reset()]));
  const announced = announcements(words, signal);
  const name = (row) => [link(row.name, address('services', row.name)), row.about && note(row.about)];
  const list = table(
    'Services',
    [
      ['Service', name, 'wrap'],
      ['Providers', (row) => count(row.instances), 'num'],
      ['Nodes', (row) => count(row.nodes), 'num extra'],
    ],
    (row) => row.name,
  );
  const refresh = poll(signal, 5000, outcome, async () => {
    const q = words.value.trim();
    const { services: rows, next } = await get('/services', { kind: 'procedures', q, after: !q && pages.start() }, signal);
    list.show(rows);
    pages.show(next);
    const none = me.allowed ? 'There is no service that you may call.' : 'No service is running.';
    if (rows.length === 0) return q ? 'No service fits these words. Try others.' : none;
  });
  const lists = h('div', { class: 'lists' }, card(bar(words), list.element, pages.element, outcome), announced.element);
  const navigate = split(host, signal, lists, service);
  return (names) => (list.choose(names[0]), announced.choose(names[0]), navigate(names));
}

/** @param {HTMLElement} pane @param {string[]} names @param {AbortSignal} signal */
function service(pane, [name], signal) {
  const [about, outcome, earlier] = [note(), status(), []];
  const keyOf = (row) => `${row.node} ${row.instance}`;
  const state = (row) => {
    const before = earlier[0]?.rows.find((one) => keyOf(one) === keyOf(row) && one.calls < row.calls) ?? { calls: 0, failed: 0 };
    const [calls, failed] = [row.calls - before.calls, row.failed - before.failed];
    if (row.avoided || (failed >= calls / 2 && row.failed >= Math.max(1, Math.min(3, row.calls)))) return badge('failing', 'critical');
    return failed > 0 ? badge('some calls fail', 'warning') : calls > 0 ? badge('ok', 'good') : badge('no calls yet', 'none');
  };
  const providers = table(
    'Providers',
    [
      ['Node', (row) => row.node_name ?? short(row.node)],
      ['State', state],
      ['Client', (row) => row.client ?? '–', 'wide'],
      ['Region', (row) => row.region || '–', 'wide'],
      ['Calls', (row) => count(row.calls), 'num'],
      ['Failed', (row) => count(row.failed), 'num'],
      ['Latency', (row) => latency(row.latency_us), 'num'],
    ],
    keyOf,
  );
  const announced = table(
    'Announced instances',
    [
      ['Node', (row) => row.node_name ?? short(row.node)],
      ['Login', (row) => row.login ?? '–'],
      ['State', stateOf, 'wrap'],
    ],
    keyOf,
  );
  const figures = h('div');
  const show = (all) => {
    const sorted = all.toSorted((a, b) => b.failed - a.failed || keyOf(a).localeCompare(keyOf(b)));
    providers.show(sorted.filter((row) => row.serves));
    announced.show(sorted.filter((row) => !row.serves));
  };
  poll(signal, 2000, outcome, async () => {
    const found = await get(path('services', name), {}, signal).catch((error) => (show([]), fill(figures), Promise.reject(error)));
    const { running, waiting, free, missing } = found.load;
    const serves = found.providers.some((row) => row.serves);
    about.textContent = found.about;
    show(found.providers);
    fill(figures, serves && facts({ 'Running calls': count(running), 'Waiting calls': count(waiting), 'Free slots': count(free) }));
    calling.classList.toggle('absent', !serves);
    earlier.push({ at: performance.now(), rows: found.providers });
    if (performance.now() - earlier[0].at > RECENT_MS) earlier.shift();
    return lacking([...new Set([...found.missing, ...(serves ? missing : [])])]);
  });

  const [message, reply] = [editor('Request'), viewer()];
  const call = async () => {
    const started = performance.now();
    reply.show(null);
    const response = await send('POST', path('req', name), { ...message.request(), also: [502] });
    reply.show(new Uint8Array(await response.arrayBuffer()), headersOf(response));
    const took = latency((performance.now() - started) * 1000);
    if (!response.ok) throw new Error(`The service failed after ${took}.`);
    return `Answered in ${took}.`;
  };
  const calling = card(h('h2', {}, 'Call it'), form('Call', call, message.fields), reply.element);
  pane.append(detail(name, address('services'), about, figures, providers.element, announced.element, outcome), calling);
}
