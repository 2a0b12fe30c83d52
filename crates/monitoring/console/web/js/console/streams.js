// The lists of streams, buckets and queues, and the details of a stream or a queue.

import { bytes, count, duration } from '../format.js';
import { address } from '../pages.js';
import { get, may, mayOpen, maySome, me, path, send } from './api.js';
import { backlog } from './backlog.js';
import { jobs } from './jobs.js';
import { messages } from './messages.js';
import { OBJECT_STORE, objects } from './objects.js';
import { editor } from './payload.js';
import { schedules } from './schedules.js';
import { bar, button, card, detail, facts, field, fill, folded, form, h, link, pager, poll, report, search, split, status, table } from './ui.js';

/** Rows on one page. */
const PAGE = 200;

/** @typedef {import('./ui.js').Open} Open */

/** @param {'stream' | 'bucket' | 'queue'} kind @param {Open} open @returns {import('../pages.js').Page} */
export const listing = (kind, open) => (host, signal) => {
  const [outcome, pages] = [status(), pager(() => refresh())];
  const filter = search(`Filter the ${kind}s`, () => pages.reset());
  const list = table(
    `${kind}s`,
    [
      ['Name', (row) => link(row.name, address(`${kind}s`, row.name))],
      ['Topics', (row) => h('code', {}, row.topics.join(' ')), 'extra'],
      ['Keeps', limits, 'extra'],
      [{ stream: 'Messages', bucket: 'Values', queue: 'Jobs' }[kind], (row) => count(row.messages), 'num'],
      ['Size', (row) => bytes(row.bytes), 'num extra'],
    ],
    (row) => row.name,
  );
  const refresh = poll(signal, 3000, outcome, async () => {
    const rows = [];
    for (let after = pages.start() ?? ''; after !== null && rows.length <= PAGE; ) {
      const page = await get('/streams', { after }, signal);
      const isOwn = (row) => row.kind === kind && row.name !== 'dead-letters';
      rows.push(...page.streams.filter((row) => isOwn(row) && row.name.includes(filter.value.trim())));
      after = page.next;
    }
    list.show(rows.slice(0, PAGE));
    pages.show(rows.length > PAGE ? rows[PAGE - 1].name : null);
    return rows.length === 0 && (pages.start() ? 'There are no more.' : whyEmpty(kind, filter.value.trim()));
  });
  const [name, topics] = [h('input', { required: '' }), h('input', { placeholder: 'NAME.>' })];
  const create = async () => {
    const query = { kind, topics: topics.value.split(/\s+/), 'keep-last': kind === 'bucket' && 10 };
    await send('PUT', path('streams', name.value.trim()), { query });
    location.hash = address(`${kind}s`, name.value.trim());
  };
  const creation = maySome('manage') && folded(`Create a ${kind}`, form('Create', create, [field('Name', name), kind === 'stream' && field('Topics', topics)]));
  const navigate = split(host, signal, card(bar(filter), list.element, pages.element, outcome, creation), open);
  return (names) => (list.choose(names[0]), navigate(names), void refresh());
};

/** @param {string} kind @param {string} filter */
function whyEmpty(kind, filter) {
  if (filter) return `No ${kind} fits.`;
  return me.allowed ? `There is no ${kind} here that you may use.` : `There are no ${kind}s yet. Create one below.`;
}

/** @param {any} stream */
function limits({ keep_ms: ms, keep_count: most, keep_bytes: size, keep_last: last, kind }) {
  const all = [ms && duration(ms / 1000), most && `${count(most)} messages`, size && bytes(size), last && `the last ${last} of each`];
  return all.filter(Boolean).join(', ') || (kind === 'queue' ? 'until done' : 'everything');
}

/**
 * The card with a stream's figures.
 * @param {string} page @param {string} name @param {AbortSignal} signal
 * @param {HTMLElement | false} adding the form that writes to the stream, which is hidden while the stream does not exist
 * @param {...Node} more
 */
export function summary(page, name, signal, adding, ...more) {
  const [figures, outcome, removed] = [h('div', { class: 'grow' }), status(), status()];
  const offer = (exists) => [adding, removal].forEach((part) => part && part.classList.toggle('absent', !exists));
  poll(signal, 2000, outcome, async () => {
    const one = await get(path('streams', name), {}, signal).catch((error) => {
      if (error.status === 404) offer(false);
      throw error;
    });
    offer(true);
    const topics = one.kind === 'stream' && one.topics.join(' ');
    fill(figures, facts({ Stored: count(one.messages), Size: bytes(one.bytes), Keeps: limits(one), Topics: topics }));
  });
  const remove = () => send('DELETE', path('streams', name)).then(() => void (location.hash = address(page)));
  const asked = () => confirm(`Remove ${name} with all that it stores?`) && report(removed, remove);
  const removal = may('manage', name) && button('Remove', asked, 'danger');
  return detail(name, address(page), bar(figures, removal), outcome, removed, ...more);
}

/** @param {string} page @returns {Open} */
const stream = (page) => (pane, [name, consumer = page === 'queues' ? 'workers' : ''], signal) => {
  const [outcome, pages] = [status(), pager(() => refresh())];
  const consumers = table(
    'Consumers',
    [
      ['Consumer', (row) => link(row.name, address(page, name, row.name))],
      ['Lag', (row) => count(row.pending), 'num'],
      ['In progress', (row) => count(row.in_progress), 'num wide'],
      ['Delayed or retrying', (row) => count(row.retrying), 'num'],
      [page === 'queues' ? 'Cancelled or expired' : 'Missed', (row) => count(row.missed), 'num wide'],
      ['Dead so far', (row) => (row.dead && mayOpen('dead', name) ? link(count(row.dead), address('dead', name)) : count(row.dead)), 'num'],
    ],
    (row) => row.name,
  );
  const refresh = poll(signal, 2000, outcome, async () => {
    const found = await get(path('streams', name, 'consumers'), { after: pages.start(), limit: PAGE }, signal);
    consumers.show(found.consumers);
    pages.show(found.next);
  });
  const stored = messages(name, page === 'queues', signal);
  const adding = page === 'queues' && may('publish', `$queue.${name}.5`) && jobForm(name, stored.refresh, signal);
  pane.append(summary(page, name, signal, adding, consumers.element, pages.element, outcome));
  if (page === 'queues') pane.append(backlog(name, signal));
  if (consumer) pane.append(jobs(name, consumer, page === 'queues', signal));
  if (page === 'streams' && name.startsWith(OBJECT_STORE)) pane.append(objects(name, signal));
  pane.append(schedules(name, signal));
  pane.append(stored.element);
  if (adding) pane.append(adding);
};

/** @param {string} queue @param {() => any} added @param {AbortSignal} signal */
function jobForm(queue, added, signal) {
  const job = editor('Job');
  const push = async () => {
    // A push would create a removed queue anew.
    await get(path('streams', queue), {}, signal);
    const { seq } = await (await send('POST', path('push', queue), job.request())).json();
    added();
    return `Stored as job ${seq}.`;
  };
  return card(folded('Add a job', form('Add', push, job.fields)));
}

export const streams = listing('stream', stream('streams'));
export const queues = listing('queue', stream('queues'));
