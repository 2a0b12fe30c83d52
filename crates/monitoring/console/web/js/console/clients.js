// The clients of all nodes, with their subscriptions.

import { count, duration } from '../format.js';
import { address } from '../pages.js';
import { counted } from '../problems.js';
import { get, path, send } from './api.js';
import { bar, button, card, detail, facts, fill, h, lacking, link, paged, poll, report, search, split, status, table } from './ui.js';

/** Rows on one page, and the most that the node lists. */
const [PAGE, MAX_ROWS] = [200, 1000];

const keyOf = (client) => `${client.node} ${client.session}`;
const isBrowser = (client) => client.protocol === 'http' && client.name === 'Mozilla/5.0';
const nameOf = (client) => (isBrowser(client) ? 'A browser' : client.name || `Client ${client.session}`);

/** Those that are behind come first, and the idle connections of browsers, such as this one, last. */
const rank = (client) => (client.missed > 0 ? 0 : client.subscriptions > 0 || client.views?.length ? 1 : isBrowser(client) ? 3 : 2);
const inOrder = (a, b) => rank(a) - rank(b) || b.missed - a.missed || nameOf(a).localeCompare(nameOf(b)) || a.session - b.session;

/** A browser keeps several connections open. Those without a subscription share the row of the oldest. @param {any[]} clients in order */
export function folded(clients) {
  const groups = new Map();
  for (const client of clients) {
    const key = rank(client) === 3 ? `${client.node} ${client.access_name} ${client.remote.replace(/:\d+$/, '')}` : client;
    const first = groups.get(key) ?? { ...client, connections: 0 };
    groups.set(key, { ...first, connections: first.connections + 1 });
  }
  return [...groups.values()];
}

/** @type {import('../pages.js').Page} */
export function clients(host, signal) {
  const [outcome, filter] = [status(), search('Search names, logins, addresses and subscriptions', () => (pages.reset(), refresh()))];
  const list = table(
    'Clients',
    [
      ['Client', (row) => link(nameOf(row) + (row.connections > 1 ? `, ${row.connections} connections` : ''), address('clients', row.node, row.session))],
      ['Login', (row) => row.access_name ?? '–', 'wide'],
      ['Node', (row) => row.node_name],
      ['Protocol', (row) => row.protocol, 'extra'],
      ['Subscriptions', (row) => h('code', {}, [...row.patterns, ...(row.views ?? [])].slice(0, 5).map((one) => one.pattern).join(' ')), 'fill'],
      ['Connected', (row) => duration(row.connected_seconds), 'num extra'],
      ['Queued', (row) => count(row.queued), 'num extra'],
      ['Missed', (row) => count(row.missed), 'num extra'],
    ],
    keyOf,
  );
  const pages = paged(list, PAGE);
  let [rows, redraw] = [null, () => {}];
  const refresh = poll(signal, 2000, outcome, async () => {
    const unknown = (error) => ((rows = null), redraw(), Promise.reject(error));
    const answer = await get('/clients', { q: filter.value.trim(), limit: MAX_ROWS }, signal).catch(unknown);
    pages.show(folded((rows = answer.clients.toSorted(inOrder))));
    redraw();
    const more = answer.total > rows.length ? `, of which these ${count(rows.length)} are furthest behind. Search to find the others` : '';
    return `${counted(answer.total, 'client')}${more}.${lacking(answer.missing)}`;
  });

  const open = (pane, [node, session]) => {
    const [figures, done] = [h('div'), status()];
    const patterns = table(
      'Subscriptions',
      [
        ['Subscription', (row) => h('code', {}, row.pattern), 'wrap'],
        ['Queue group', (row) => row.queue ?? '–'],
      ],
      (row) => `${row.pattern} ${row.queue}`,
    );
    const views = table(
      'Live views',
      [
        ['Live view', (row) => h('code', {}, row.pattern || '(all names)'), 'wrap'],
        ['Shows', (row) => (row.kind === 'retained' ? 'retained values' : 'presence')],
      ],
      (row) => `${row.kind} ${row.pattern}`,
    );
    const disconnect = () => send('DELETE', path('clients', node, session)).then(refresh).then(() => 'Disconnected. It may connect again, unless you revoke its login.');
    const action = button('Disconnect', () => confirm('Disconnect this client?') && report(done, disconnect), 'danger');
    const box = detail('Client', address('clients'), figures, patterns.element, views.element, bar(action), done);
    redraw = () => {
      const client = rows?.find((row) => keyOf(row) === `${node} ${session}`);
      action.hidden = !client;
      patterns.show(client?.patterns ?? []);
      views.show(client?.views ?? []);
      if (!client) return fill(figures, rows && 'It is gone, or not in this list.');
      fill(box.querySelector('h2'), nameOf(client));
      const { access_name: Login, node_name: Node, remote: Address } = client;
      const counts = { Subscriptions: count(client.subscriptions), Queued: count(client.queued), Missed: count(client.missed) };
      const Protocol = `${client.protocol} over ${client.transport}`;
      fill(figures, facts({ Login, Node, Address, Protocol, Connected: duration(client.connected_seconds), ...counts }));
    };
    pane.append(box);
    redraw();
  };
  const navigate = split(host, signal, card(bar(filter), list.element, pages.element, outcome), open, 'even');
  return (names) => (list.choose(names.join(' ')), navigate(names));
}
