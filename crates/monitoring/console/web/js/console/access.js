// What the access list has refused, with the lines that decided it.

import { count } from '../format.js';
import { address } from '../pages.js';
import { get, me } from './api.js';
import { card, h, lacking, paged, poll, status, table, when } from './ui.js';

/** A denial is an alarm for this long. */
const RECENT_MS = 120_000;

/** Rows on one page, and the most that the node lists. */
const [PAGE, MAX_ROWS] = [200, 1000];

/** The node puts a question mark behind a name that was only claimed. */
export function who(row) {
  const name = row.name ?? (row.action === 'connect' && row.subject ? `${row.subject}?` : row.address);
  return name?.replace(/\?$/, ' (not logged in)');
}

let recent = [];

/** @returns {import('../problems.js').Alarm[]} */
export function alarms() {
  const names = [...new Set(recent.map(who))];
  const others = names.length > 3 ? ` and ${names.length - 3} more` : '';
  const text = `The access list denies ${names.slice(0, 3).join(', ')}${others}`;
  return names.length > 0 ? [{ key: 'denied', level: 'warning', text, href: address('access') }] : [];
}

export function watchDenials() {
  if (!me.access_list) return;
  poll(new AbortController().signal, 5000, status(), async () => {
    const { denials } = await get('/denials', { limit: 50 });
    recent = denials.filter((row) => row.enforced && Date.now() - Date.parse(row.last) < RECENT_MS);
  });
}

/** @type {import('../pages.js').Page} */
export function access(host, signal) {
  const outcome = status();
  const what = (row) => [`${row.action} `, row.action !== 'connect' && h('code', {}, row.subject)];
  const why = (row) => [
    h('p', {}, row.reason, !row.enforced && ' (allowed for now, because the list is open)'),
    row.line && h('code', { class: 'muted' }, row.line.text),
  ];
  const list = table(
    'Denials',
    [
      ['Client', who],
      ['Wanted to', what, 'wrap'],
      ['Why not', why, 'wrap'],
      ['Node', (row) => row.node_name, 'wide'],
      ['Protocol', (row) => row.protocol, 'wide'],
      ['Times', (row) => count(row.count), 'num wide'],
      ['Last', (row) => when(row.last), 'num wide'],
    ],
    (row) => [row.node, who(row), row.protocol, row.action, row.subject].join(' '),
  );
  const pages = paged(list, PAGE);
  poll(signal, 3000, outcome, async () => {
    const { denials, total, missing } = await get('/denials', { limit: MAX_ROWS }, signal);
    pages.show(denials);
    if (!me.access_list) return 'This realm has no access list, so every client may do everything. The command "sinew realm new" creates one.';
    const shown = total > denials.length ? `These are the latest ${count(denials.length)} of ${count(total)}. ` : '';
    return (total ? `${shown}A row goes away once the list allows it.` : 'Nothing was denied.') + lacking(missing);
  });
  host.append(card(list.element, pages.element, outcome));
}
