// Which messages of a consumer wait, run or retry, and why they have failed.

import { get, may, path, send } from './api.js';
import { badge, bar, button, card, h, pager, poll, report, status, table, when } from './ui.js';

const PAGE = 20;

/** @type {Record<string, 'good' | 'warning' | 'none'>} */
const MARKS = { waiting: 'none', blocked: 'none', delayed: 'none', running: 'good', retrying: 'warning' };

/** @param {string} stream @param {string} consumer @param {boolean} isQueue @param {AbortSignal} signal */
export function jobs(stream, consumer, isQueue, signal) {
  const outcome = status();
  const pages = pager(() => refresh());
  const options = Object.keys(MARKS).map((name) => h('option', {}, name));
  const state = h('select', { 'aria-label': 'State' }, h('option', { value: '' }, 'any state'), ...options);
  state.addEventListener('change', () => pages.reset());

  const cancelled = status();
  const cancel = (seq) =>
    confirm(`Cancel job ${seq}?`) &&
    report(cancelled, async () => {
      await send('DELETE', path('jobs', stream, seq));
      await refresh();
      return `Job ${seq} is cancelled.`;
    });

  const list = table(
    'Progress',
    [
      ['Number', (row) => String(row.seq)],
      ['State', (row) => badge(row.state, MARKS[row.state])],
      [isQueue ? 'Key' : 'Topic', (row) => (isQueue ? row.key : row.topic)],
      ['Attempts', (row) => String(row.attempts), 'num'],
      ['Until', (row) => row.due && when(row.due), 'wide'],
      ['Last error', (row) => row.error && h('span', { title: row.error }, row.error), 'fill'],
      ['', (row) => isQueue && may('manage', stream) && button('Cancel', () => cancel(row.seq), 'danger')],
    ],
    (row) => row.seq,
  );

  const refresh = poll(signal, 2000, outcome, async () => {
    const page = await get(path('jobs', stream), { consumer, state: state.value, after: pages.start(), limit: PAGE }, signal);
    list.show(page.jobs);
    pages.show(page.next);
    if (page.jobs.length === 0) return page.next ? 'Nothing here. Go on to the next page.' : `Nothing is ${state.value || 'unfinished'}.`;
    if (page.order_by === 'keyed') return 'One at a time per key. Jobs without a key run side by side.';
    if (page.order_by === 'topic') return `One at a time per ${isQueue ? 'key' : 'topic'}.`;
    return page.order_by !== 'none' && `One at a time per token ${page.order_by} of the topic.`;
  });

  return card(bar(h('h2', {}, isQueue ? 'Progress' : `Progress of ${consumer}`), state), cancelled, list.element, pages.element, outcome);
}
