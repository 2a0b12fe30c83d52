// One topic: its last message, a plot of its numbers, who listens, and a form to publish.

import { count, duration } from '../format.js';
import { address } from '../pages.js';
import { counted } from '../problems.js';
import { get, matches, may, me, path, send } from './api.js';
import { bytesOf, editor, viewer } from './payload.js';
import { PLOT_POINTS, linePlot } from './plot.js';
import { bar, button, card, detail, facts, field, fill, form, h, lacking, link, note, poll, report, status } from './ui.js';

/** A larger payload is fetched less often, and only its start. */
const [BYTES_PER_SECOND, MAX_BYTES] = [100_000, 4 << 20];

/** @param {HTMLElement} pane @param {string} name @param {AbortSignal} signal */
export function topic(pane, name, signal) {
  const [figures, listeners, outcome, cleared] = [h('div'), h('div'), status(), status()];
  const [payload, chart] = [viewer(), plot(signal)];
  const remove = () => send('POST', path('pub', name), { query: { clear: true } }).then(() => refresh(0));
  const clear = button('Clear the retained value', () => confirm(`Clear the retained value of ${name}?`) && report(cleared, remove), 'danger');
  let [due, seen, viewing] = [0, '', 0];
  clear.hidden = true;
  const load = poll(signal, 500, outcome, async () => {
    if (performance.now() < due) return outcome.textContent;
    const { values, missing } = await get('/peek', { topic: name, preview: MAX_BYTES }, signal);
    const [{ last, retained, age_ms: age, node, listeners: subscribed, views }] = values;
    const heard = subscribed + views;
    viewing = views;
    const message = last ?? retained;
    due = performance.now() + (1000 * ((last?.size ?? 0) + (retained?.size ?? 0))) / BYTES_PER_SECOND;
    const ago = last && (age < 1000 ? 'just now' : `${duration(age / 1000)} ago`);
    fill(figures, facts({ Listeners: count(heard), 'Live views among them': views > 0 && count(views), 'Last message': ago, 'Published on': node, Retained: retained ? 'yes' : 'no' }));
    payload.show(message && bytesOf(message), message?.headers);
    clear.hidden = !retained;
    if (last && seen !== (seen = `${last.publisher} ${last.seq} ${last.payload}`)) chart.add(Date.now() - age, last.payload);
    if (!me.admin) fill(listeners, heard === 0 && h('p', { class: 'why' }, 'No subscription or live view matches this topic.'));
    const cut = message?.size > MAX_BYTES ? 'Only the start of the payload is shown.' : '';
    return (message ? cut : 'Waiting for its next message.') + lacking(missing);
  });
  const refresh = (at = 0) => ((due = at), load());
  if (me.admin) poll(signal, 3000, status(), async () => fill(listeners, await explain(name, signal)));
  pane.append(detail(name, address('topics'), figures, listeners, payload.element, chart.element, outcome));
  if (may('publish', name)) pane.append(card(h('h2', {}, 'Publish'), publishForm(name, refresh, clear, () => viewing), cleared));
}

/**
 * @param {string | null} name `null` asks for the topic @param {() => any} published @param {Node} [beside]
 * @param {() => number} [views] counts the topic's live views, which get only retained values
 */
export function publishForm(name, published, beside, views = () => 0) {
  const [message, retain] = [editor('Payload'), h('input', { type: 'checkbox' })];
  const other = name === null && h('input', { required: '', spellcheck: 'false' });
  const submit = async () => {
    const response = await send('POST', path('pub', name ?? other.value.trim()), message.request({ retain: retain.checked }));
    const { matched, dropped } = await response.json();
    published();
    const unseen = !retain.checked && views() > 0 ? ' Live views show only retained values.' : '';
    return `Published to ${counted(matched + (retain.checked ? views() : 0), 'listener')}${dropped ? `, and dropped for ${dropped}` : ''}.${unseen}`;
  };
  const fields = [other && field('Topic', other), ...message.fields];
  return form('Publish', submit, fields, h('label', { class: 'check grow' }, retain, 'Retain'), beside);
}

/** Whether the pattern would match if it had one other token, one less or one more. @param {string} pattern @param {string} name */
export function nearlyMatches(pattern, name) {
  const [wanted, tokens] = [pattern.split('.'), name.split('.')];
  const isAlike = (a, b = '') => a.slice(0, 3).toLowerCase() === b.slice(0, 3).toLowerCase();
  const mended = wanted.flatMap((token, at) => (isAlike(token, tokens[at]) ? [wanted.with(at, '*')] : []));
  const resized = [[...wanted, '>'], [...wanted.slice(0, -1), '>'], wanted.slice(0, -1)].filter((one) => one.length > 1);
  const isMqtt = /[/#+]/.test(pattern) && matches(pattern.replaceAll('/', '.').replace('#', '>').replaceAll('+', '*'), name);
  return isMqtt || [...mended, ...resized].some((one) => matches(one.join('.'), name));
}

/** Names the listeners, or what may be the reason that there is none. @param {string} name @param {AbortSignal} signal */
async function explain(name, signal) {
  const query = { q: name.slice(0, 3), limit: 200 };
  const [{ values }, { clients }] = await Promise.all([
    get('/peek', { topic: name, preview: 0 }, signal),
    get('/clients', query, signal),
  ]);
  const followed = (client) => [...client.patterns, ...(client.views ?? []).filter(({ kind }) => kind === 'retained')];
  const all = clients.flatMap((client) => followed(client).map(({ pattern, kind }) => ({ client, pattern, kind })));
  const line = ({ client, pattern, kind }, end) => {
    const who = link(client.access_name ?? (client.name || client.remote), address('clients', client.node, client.session));
    return h('p', {}, who, ` on ${client.node_name} ${kind ? 'has a live view of' : 'subscribes to'} `, h('code', {}, pattern), end);
  };
  if (values[0].listeners + values[0].views > 0) return h('div', {}, ...all.filter((one) => matches(one.pattern, name)).slice(0, 5).map((one) => line(one, '')));
  const { denials } = await get('/denials', { limit: 200 }, signal);
  const denied = denials.filter((row) => row.enforced && row.action === 'subscribe' && matches(row.subject, name));
  const reasons = [
    ...denied.map((row) => h('p', {}, `${row.name ?? row.address} asked for `, h('code', {}, row.subject), ', but was ', link('denied', address('access')), `: ${row.reason}.`)),
    ...all.filter((one) => nearlyMatches(one.pattern, name)).map((one) => line(one, ', which does not quite match.')),
  ];
  const none = reasons.length === 0 && h('p', {}, 'No client subscribes to anything similar, and none was denied.');
  return h('div', { class: 'why' }, h('strong', {}, 'Nobody listens to this topic.'), none, ...reasons.slice(0, 6));
}

/** The numbers of a payload by name: itself, or the fields of a JSON object. @param {string} [text] */
function numbersOf(text) {
  try {
    const value = JSON.parse(text);
    return Object.entries(typeof value === 'number' ? { value } : value).filter(([, one]) => typeof one === 'number');
  } catch {
    return [];
  }
}

/** @param {AbortSignal} signal */
function plot(signal) {
  const line = linePlot('The values over time', signal);
  const choice = h('select', { 'aria-label': 'The field to plot' });
  const element = h('div', { class: 'fields', hidden: '' }, bar(note('Sampled twice a second'), choice), line.element);
  const points = [];
  const draw = () => line.draw(points.map(([at]) => at), points.map(([, numbers]) => numbers.get(choice.value) ?? null));
  choice.addEventListener('change', draw);
  const add = (/** @type {number} */ ms, /** @type {string} */ text) => {
    const numbers = new Map(numbersOf(text).slice(0, 20));
    if (numbers.size === 0) return;
    points.push([Math.max(ms / 1000, points.at(-1)?.[0] ?? 0), numbers]);
    if (points.length > PLOT_POINTS) points.shift();
    fill(choice, ...[...numbers.keys()].map((key) => h('option', {}, key)));
    [choice.hidden, element.hidden] = [numbers.size < 2, points.length < 2];
    if (!element.hidden) draw();
  };
  return { element, add };
}
