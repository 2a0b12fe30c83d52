// The table of this node's uplink and its realm's leaves. It is hidden on a node that has none.

import { number, text, wide } from './columns.js';
import { byId, say } from './dom.js';
import { count, duration, latency } from './format.js';
import { badge } from './panels.js';
import { Table } from './tables.js';

/**
 * The rows of `/api/v1/uplinks`.
 * @typedef {{ stream: string, direction: string, backlog: number, missed: number, is_lossy?: boolean,
 *   problem: string | null }} Copy
 * @typedef {{ to: string, name: string, key: string, state: string, rtt_us: number | null, backlog: number,
 *   missed: number, problem: string | null, copies: Copy[], node?: string, last_seen_seconds?: number | null }} Link
 */

const POLL_MS = 2000;
const IDLE_POLL_MS = 30_000;
const MAX_ROWS = 50;
const MAX_COPIES = 4;
/** Outranks any backlog. */
const TROUBLE = 2 ** 50;
const MARKS = { up: 'good', standby: 'none', offline: 'critical' };

/** @type {Link[]} */
let latest = [];

/** @param {Link | Copy} part */
const weight = (part) => (part.problem || ('is_lossy' in part && part.is_lossy) ? TROUBLE : 0) + part.backlog;

/** @param {Copy} copy */
function describe({ stream, direction, backlog, missed }) {
  return `${stream} ${direction.replace('-', ' ')}: ${count(backlog)}${missed > 0 ? ` (${count(missed)} missed)` : ''}`;
}

/** @param {Link} link */
function rowOf(link) {
  const copies = link.copies.toSorted((a, b) => weight(b) - weight(a));
  const shown = copies.slice(0, MAX_COPIES);
  const more = copies.length > shown.length ? [`and ${copies.length - shown.length} more`] : [];
  const stalled = shown.filter((copy) => copy.problem).map((copy) => `${copy.stream}: ${copy.problem}`);
  const problem = [link.problem, ...stalled].filter(Boolean).join('\n') || null;
  const waiting = copies.reduce((sum, copy) => sum + copy.backlog, link.backlog);
  return {
    ...link,
    key: `${link.to} ${link.name} ${link.key} ${link.node}`,
    copies: [...shown.map(describe), ...more].join('\n') || null,
    problem,
    urgency: (problem || link.state === 'offline' || copies.some((copy) => copy.is_lossy) ? TROUBLE : 0) + waiting,
  };
}

const COLUMNS = [
  text('Name', (row) => row.name),
  text('To', (row) => row.to, wide),
  { label: 'State', value: (row) => row.urgency, cell: (td, row) => badge(td, row.state, MARKS[row.state] ?? 'warning') },
  number('Last seen', (row) => row.last_seen_seconds, (seconds) => (seconds === 0 ? 'now' : duration(seconds))),
  text('Node', (row) => row.node, wide),
  number('Round trip', (row) => row.rtt_us, latency, wide),
  number('Backlog', (row) => row.backlog),
  number('Missed', (row) => row.missed, count, wide),
  text('Backlog of copies', (row) => row.copies, { name: false }),
  text('Problem', (row) => row.problem, { name: false }),
];

/**
 * Leaves come and go, so only the link to the hub counts as down.
 * @returns {import('./problems.js').Alarm[]}
 */
export function uplinkAlarms() {
  const lossy = latest.find((link) => link.copies.some((copy) => copy.is_lossy));
  const present = latest.filter((link) => link.to === 'hub' || link.state !== 'offline');
  const stalled = present.flatMap((link) => link.copies).filter((copy) => copy.problem);
  const more = stalled.length > 1 ? `, and ${count(stalled.length - 1)} more` : '';
  const texts = {
    uplink: latest.some((link) => link.to === 'hub' && link.state === 'offline') && 'The uplink to the hub is offline',
    copies: stalled.length > 0 && `The copy of ${stalled[0].stream} does not advance${more}`,
    losses: lossy && `A copy on the link to ${lossy.name} has missed messages`,
  };
  return Object.entries(texts).flatMap(([key, text]) => (text ? [{ key, level: 'warning', text, href: '#/overview' }] : []));
}

/** Keeps the table current. Only the admin server has the route. */
export function watchUplinks() {
  let table = null;
  let pause = POLL_MS;

  /** @param {Link[]} links */
  function show(links) {
    latest = links;
    byId('uplinks').classList.toggle('absent', links.length === 0);
    pause = links.length > 0 ? POLL_MS : IDLE_POLL_MS;
    if (links.length > 0) {
      table ??= new Table(byId('uplink-table'), { name: 'Uplinks', columns: COLUMNS, sort: 2, empty: '', limit: MAX_ROWS });
    }
    table?.update(links.map(rowOf));
    say(byId('uplink-count'), count(links.length));
  }

  async function read() {
    const response = await fetch('api/v1/uplinks?all');
    if (response.ok) show(await response.json());
  }

  async function poll() {
    if (document.hidden || byId('link').dataset.state !== 'live') setTimeout(poll, POLL_MS / 4);
    // The page says by itself that the node does not answer.
    else {
      await read().catch(() => {});
      setTimeout(poll, pause);
    }
  }

  poll();
}
