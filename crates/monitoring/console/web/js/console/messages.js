// Pages through the messages of a stream, and opens one.

import { bytes } from '../format.js';
import { get, path } from './api.js';
import { bytesOf, preview, viewer } from './payload.js';
import { bar, button, card, h, pager, poll, report, search, status, table, when } from './ui.js';

const PAGE = 20;

/** @param {string} stream @param {boolean} isQueue @param {AbortSignal} signal */
export function messages(stream, isQueue, signal) {
  const [url, outcome, opened, payload] = [path('streams', stream, 'messages'), status(), status(), viewer()];
  const pages = pager(() => refresh());
  const [from, match] = [search('From: 1500 or 10m', () => pages.reset()), search('Only topics like orders.*', () => pages.reset())];
  const open = (row) =>
    report(opened, async () => {
      const [message] = (await get(url, { from: row.seq, limit: 1, match: row.topic }, signal)).messages;
      const isThere = message?.seq === row.seq;
      list.choose(row.seq);
      payload.show(isThere ? bytesOf(message) : null, message?.headers);
      payload.element.scrollIntoView({ block: 'nearest' });
      return isThere ? `Number ${row.seq} on ${row.topic}:` : `Number ${row.seq} is no longer stored.`;
    });
  const list = table(
    'Messages',
    [
      ['Number', (row) => button(String(row.seq), () => open(row))],
      ['Stored', (row) => when(row.time), 'wide'],
      ...(isQueue ? [] : [/** @type {import('./ui.js').Column} */ (['Topic', (row) => row.topic])]),
      ['Payload', preview, 'fill'],
      ['Size', (row) => bytes(row.size), 'num wide'],
    ],
    (row) => row.seq,
  );
  let asked = '';
  const refresh = poll(signal, 2000, outcome, async () => {
    const start = from.value.trim() || (isQueue ? 'first' : '');
    const position = start ? { from: pages.start() ?? start } : { before: pages.start() };
    const query = { ...position, match: match.value.trim(), limit: PAGE, preview: 160 };
    // Rows must not move under the pointer.
    if (asked === JSON.stringify(query) && list.body.matches(':hover')) return;
    const page = await get(url, query, signal);
    asked = JSON.stringify(query);
    list.show(page.messages);
    pages.show(page.next);
    if (page.messages.length === 0) return page.next ? 'Nothing here. Go on to the next page.' : `No ${isQueue ? 'jobs' : 'messages'}.`;
  });
  const title = h('h2', {}, isQueue ? 'Jobs' : 'Messages');
  const element = card(bar(title, !isQueue && from, !isQueue && match), list.element, pages.element, outcome, opened, payload.element);
  return { element, refresh };
}
