// Details of the selected node, or else of the node that serves the page.

import { byId, el, say } from './dom.js';
import { bytes, count, duration, latency, processors, rate, wholePercent } from './format.js';
import { nameOf } from './names.js';
import { badge, stateOf } from './panels.js';

const ROWS = [
  ['Id', (node) => node.node],
  ['Name', (node) => node.name ?? '–'],
  ['Region', (node) => node.region || '–'],
  ['Up for', (node) => duration(node.uptime_s)],
  ['Last report', (node) => (node.heard_ms === undefined ? '–' : `${count(node.heard_ms)} ms ago`)],
  ['Clients', (node) => `${count(node.clients)}, ${count(node.subscriptions)} subscriptions`],
  ['Memory', (node) => beside(bytes, node.memory, node.usage?.memory_limit)],
  ['Processors', (node) => beside(processors, node.usage?.cpu, node.usage?.cpu_limit)],
  ['CPU wait', (node) => `${processors(node.usage?.cpu_wait)} threads without a processor`],
  ['Workers', (node) => workers(node.usage ?? {})],
  ['Published', (node) => `${rate(node.rates?.published)}/s, ${count(node.totals?.published)} total`],
  ['Delivered', (node) => `${rate(node.rates?.delivered)}/s, ${count(node.totals?.delivered)} total`],
  ['Forwarded', (node) => `${rate(node.rates?.forwarded)}/s, ${count(node.totals?.forwarded)} total`],
  ['Calls', (node) => `${rate(node.rates?.calls)}/s, ${count(node.totals?.calls)} total`],
  ['Dropped', (node) => `${rate(node.rates?.dropped)}/s, ${count(node.totals?.dropped)} total`],
  [
    'Delivery',
    (node) => (node.deliver_us ? `p50 ${latency(node.deliver_us.p50)}, p99 ${latency(node.deliver_us.p99)}` : '–'),
  ],
  ['Links', (node) => linksOf(node)],
];

/** Formats usage against its limit. */
function beside(format, used, limit) {
  return limit > 0 ? `${format(used)} of ${format(limit)} (${wholePercent(used / limit)})` : format(used);
}

/** A ready task has to wait while all workers are busy. */
function workers({ busy, longest_wait_us: wait }) {
  return Number.isFinite(busy) ? `${wholePercent(busy)} busy, a task waited up to ${latency(wait)}` : '–';
}

function linksOf(node) {
  const { links } = node;
  if (!links) return '–';
  if (links.length === 0) return 'none';
  const paths = new Map();
  for (const link of links) paths.set(link.path, (paths.get(link.path) ?? 0) + 1);
  const ways = [...paths].map(([path, number]) => `${number} × ${path}`).join(', ');
  const rtts = links.map((link) => link.rtt_us).filter(Number.isFinite);
  const [least, most] = [Math.min(...rtts), Math.max(...rtts)];
  const trip = rtts.length > 0 ? `, round trip ${latency(least)} to ${latency(most)}` : '';
  return `${links.length} (${ways})${trip}`;
}

/** Returns `show(frame, id)`. An id of `null` shows the node that serves the page. */
export function makeDetail() {
  const state = el('p');
  const values = ROWS.map(() => el('dd'));
  const list = el('dl', {}, ...ROWS.map(([label], i) => el('div', {}, el('dt', {}, label), values[i])));
  const box = el('div', { hidden: '' }, state, list);
  byId('detail').append(box);
  return (frame, id) => {
    const node = (frame.nodes ?? []).find((one) => one.node === (id ?? frame.node));
    box.hidden = !node;
    if (!node) return;
    const { text, mark } = stateOf(node);
    badge(state, `${nameOf(node.node)}: ${text}`, mark);
    ROWS.forEach(([, words], i) => say(values[i], words(node)));
  };
}
