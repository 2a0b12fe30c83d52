// The objects of an object store, by name.

import { bytes, count } from '../format.js';
import { get, path } from './api.js';
import { bar, card, h, paged, poll, search, status, table, when } from './ui.js';

export const OBJECT_STORE = 'OBJ_';

const MAX_READ = 20000;
const PAGE = 200;

/** `null` for a deleted object, or a message that describes none. @param {any} message */
function described({ payload, time, topic }) {
  try {
    const { name, size, deleted } = JSON.parse(payload);
    return deleted || typeof name !== 'string' ? null : { name, size: Number(size ?? 0), time, topic };
  } catch {
    return null;
  }
}

/** @param {string} stream @param {AbortSignal} signal */
export function objects(stream, signal) {
  const outcome = status();
  const filter = search('Filter the objects', () => (pages.reset(), refresh()));
  const list = table(
    'Objects',
    [
      ['Name', (row) => h('span', { title: row.name }, row.name), 'fill'],
      ['Size', (row) => bytes(row.size), 'num'],
      ['Stored', (row) => when(row.time), 'num wide'],
    ],
    (row) => row.topic,
  );

  const pages = paged(list, PAGE);

  const match = `$O.${stream.slice(OBJECT_STORE.length)}.M.>`;
  const refresh = poll(signal, 10000, outcome, async () => {
    const newest = new Map();
    let from = 'first';
    while (from !== null && newest.size < MAX_READ) {
      const page = await get(path('streams', stream, 'messages'), { from, match, limit: 1000 }, signal);
      for (const message of page.messages) newest.set(message.topic, described(message));
      from = page.next;
    }

    const rows = [...newest.values()].filter((row) => row?.name.includes(filter.value.trim()));
    pages.show(rows.sort((a, b) => a.name.localeCompare(b.name)));
    if (from !== null) return `Only the oldest ${count(MAX_READ)} were searched. "sinew object ls" lists all.`;
    return rows.length === 0 && 'No objects.';
  });

  return card(bar(h('h2', {}, 'Objects'), filter), list.element, pages.element, outcome);
}
