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

/** The most clients and denials in one answer of the node, and the most subscriptions or live views of one client. */
const [MAX_ROWS, MAX_PATTERNS] = [1000, 100];

/** Listeners or reasons that are named. */
const NAMED = 6;

/** How often to look for the stream that stores the topic. That may read the whole list of streams. */
const STREAMS_MS = 10_000;

/** @param {HTMLElement} pane @param {string} name @param {AbortSignal} signal */
export function topic(pane, name, signal) {
  const [figures, stored, listeners, outcome, cleared] = [h('div'), h('div'), h('div'), status(), status()];
  const [payload, chart] = [viewer(), plot(signal)];
  const remove = () => send('POST', path('pub', name), { query: { clear: true } }).then(() => refresh(0));
  const clear = button('Clear the retained value', () => confirm(`Clear the retained value of ${name}?`) && report(cleared, remove), 'danger');
  let [due, seen, said] = [0, '', ''];
  clear.hidden = true;
  const load = poll(signal, 500, outcome, async () => {
    if (performance.now() < due) return said;
    const { values, missing } = await get('/peek', { topic: name, preview: MAX_BYTES }, signal);
    const [{ last, retained, age_ms: age, node, listeners: subscribed, views }] = values;
    const heard = subscribed + views;
    const message = last ?? retained;
    due = performance.now() + (1000 * ((last?.size ?? 0) + (retained?.size ?? 0))) / BYTES_PER_SECOND;
    const ago = last && (age < 1000 ? 'just now' : `${duration(age / 1000)} ago`);
    fill(figures, facts({ Listeners: count(heard), 'Live views among them': views > 0 && count(views), 'Last message': ago, 'Published on': node, Retained: retained ? 'yes' : 'no' }));
    payload.show(message && bytesOf(message), message?.headers);
    clear.hidden = !retained;
    if (last && seen !== (seen = `${last.publisher} ${last.seq} ${last.payload}`)) chart.add(Date.now() - age, last.payload);
    if (!me.admin) fill(listeners, heard === 0 && h('p', { class: 'why' }, 'No subscription or live view matches this topic.'));
    const cut = message?.size > MAX_BYTES ? 'Only the start of the payload is shown.' : '';
    return (said = (message ? cut : 'Waiting for its next message.') + lacking(missing));
  });
  const refresh = (at = 0) => ((due = at), load());
  let stream;
  poll(signal, STREAMS_MS, status(), async () => {
    stream = await storingStream(name, signal);
    fill(stored, stream && h('p', {}, `The ${stream.kind} `, link(stream.name, address(`${stream.kind}s`, stream.name)), ' stores this topic.'));
  });
  const unknown = (error) => (fill(listeners), Promise.reject(error));
  if (me.admin) poll(signal, 3000, status(), () => explain(name, stream, signal).then((text) => fill(listeners, text), unknown));
  pane.append(detail(name, address('topics'), figures, stored, listeners, payload.element, chart.element, outcome));
  if (may('publish', name)) pane.append(card(h('h2', {}, 'Publish'), publishForm(name, refresh, clear), cleared));
}

/** The live views of a topic, which a delivery report does not count. `null` if the node does not tell. @param {string} name */
async function viewsOf(name) {
  const answer = may('subscribe', name) && (await get('/peek', { topic: name, preview: 0 }).catch(() => null));
  return answer ? answer.values[0].views : null;
}

/** @param {string | null} name `null` asks for the topic @param {() => any} published @param {Node} [beside] */
export function publishForm(name, published, beside) {
  const [message, retain] = [editor('Payload'), h('input', { type: 'checkbox' })];
  const other = name === null && h('input', { required: '', spellcheck: 'false' });
  const submit = async () => {
    const [to, isRetained] = [name ?? other.value.trim(), retain.checked];
    if (isRetained && message.text.value === '') {
      throw new Error('A retained value needs a payload. To remove one, open its topic and press "Clear the retained value".');
    }
    const { matched, dropped } = await (await send('POST', path('pub', to), message.request({ retain: isRetained }))).json();
    published();
    const views = await viewsOf(to);
    const remark = isRetained ? views === null && ' Live views are not counted.' : views > 0 && ' Live views show only retained values.';
    return `Published to ${counted(matched + (isRetained ? views : 0), 'listener')}${dropped ? `, and dropped for ${dropped}` : ''}.${remark || ''}`;
  };
  const fields = [other && field('Topic', other), ...message.fields];
  return form('Publish', submit, fields, h('label', { class: 'check grow' }, retain, 'Retain'), beside);
}

/** Whether two tokens begin alike, or differ by one letter or by two swapped ones. @param {string} a @param {string} b */
function isAlike(a, b) {
  let at = 0;
  while (at < 3 && at < a.length && a[at] === b[at]) at += 1;
  const [x, y] = [a.slice(at), b.slice(at)];
  const isSwapped = x[0] === y[1] && x[1] === y[0] && x.slice(2) === y.slice(2);
  return at === 3 || isSwapped || x.slice(1) === y.slice(1) || x.slice(1) === y || x === y.slice(1);
}

/** Whether the pattern would match if it had one other token, one less or one more. @param {string} pattern @param {string} name */
export function nearlyMatches(pattern, name) {
  const [wanted, tokens] = [pattern.split('.'), name.split('.')];
  const mended = wanted.flatMap((token, at) => (isAlike(token.toLowerCase(), tokens[at]?.toLowerCase() ?? '') ? [wanted.with(at, '*')] : []));
  const resized = [[...wanted, '>'], [...wanted.slice(0, -1), '>'], wanted.slice(0, -1)].filter((one) => one.length > 1);
  const isMqtt = /[/#+]/.test(pattern) && matches(pattern.replaceAll('/', '.').replace('#', '>').replaceAll('+', '*'), name);
  return isMqtt || [...mended, ...resized].some((one) => matches(one.join('.'), name));
}

/** All clients. If there are too many, also those whose patterns look promising. @param {string} name @param {AbortSignal} signal */
async function candidates(name, signal) {
  const ask = (q) => get('/clients', { q, limit: MAX_ROWS }, signal);
  const { clients, total, missing } = await ask('');
  const more = total > clients.length ? await Promise.all([name.slice(0, 3), '>', '*'].map(ask)) : [];
  const all = new Map([...clients, ...more.flatMap((answer) => answer.clients)].map((one) => [`${one.node} ${one.session}`, one]));
  const isCut = (client) => Math.max(client.patterns.length, client.views?.length ?? 0) >= MAX_PATTERNS;
  return { clients: [...all.values()], isComplete: total <= clients.length && missing.length === 0 && !clients.some(isCut) };
}

/** The stream that stores a topic, which counts as a listener. No two streams have the same topic. @param {string} name @param {AbortSignal} signal */
async function storingStream(name, signal) {
  for (let after = ''; after !== null; ) {
    const { streams, next } = await (await send('GET', '/streams', { query: { after }, signal })).json();
    const found = streams.find(({ topics }) => topics.some((pattern) => matches(pattern, name)));
    if (found) return found;
    after = next;
  }
}

/** Names the listeners, or what may be the reason that there is none. @param {string} name @param {any} stream from `storingStream` @param {AbortSignal} signal */
async function explain(name, stream, signal) {
  const [{ values }, { clients, isComplete }] = await Promise.all([get('/peek', { topic: name, preview: 0 }, signal), candidates(name, signal)]);
  const named = (lines) => [
    ...lines.slice(0, NAMED),
    lines.length > NAMED && h('p', {}, `And ${count(lines.length - NAMED)} more.`),
    !isComplete && h('p', {}, 'Not all subscriptions could be searched, so there may be others.'),
  ];
  const followed = (client) => [...client.patterns, ...(client.views ?? []).filter(({ kind }) => kind === 'retained')];
  const all = clients.flatMap((client) => followed(client).map(({ pattern, kind }) => ({ client, pattern, kind })));
  const line = ({ client, pattern, kind }, end) => {
    const who = link(client.access_name ?? (client.name || client.remote), address('clients', client.node, client.session));
    return h('p', {}, who, ` on ${client.node_name} ${kind ? 'has a live view of' : 'subscribes to'} `, h('code', {}, pattern), end);
  };
  if (values[0].listeners + values[0].views > 0) {
    const lines = all.filter((one) => matches(one.pattern, name)).map((one) => line(one, ''));
    const unnamed = lines.length === 0 && isComplete && !stream && h('p', {}, 'No connected client subscribes to it. A stream may store it.');
    return h('div', {}, unnamed, ...named(lines));
  }
  const { denials, total } = await get('/denials', { limit: MAX_ROWS }, signal);
  const denied = denials.filter((row) => row.enforced && row.action === 'subscribe' && matches(row.subject, name));
  const reasons = [
    ...denied.map((row) => h('p', {}, `${row.name ?? row.address} asked for `, h('code', {}, row.subject), ', but was ', link('denied', address('access')), `: ${row.reason}.`)),
    ...all.filter((one) => nearlyMatches(one.pattern, name)).map((one) => line(one, ', which does not quite match.')),
  ];
  const none = reasons.length === 0 && isComplete && total <= denials.length && h('p', {}, 'No client subscribes to anything similar, and none was denied.');
  return h('div', { class: 'why' }, h('strong', {}, 'Nobody listens to this topic.'), none, ...named(reasons));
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
