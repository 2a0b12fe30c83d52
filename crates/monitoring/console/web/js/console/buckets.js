// A bucket's keys.

import { address } from '../pages.js';
import { get, maySome, path, send } from './api.js';
import { keyCard } from './key.js';
import { editor, preview } from './payload.js';
import { listing, summary } from './streams.js';
import { bar, card, field, folded, form, h, link, pager, poll, search, status, table, when } from './ui.js';

export const buckets = listing('bucket', (pane, [bucket], signal) => {
  const [outcome, pages] = [status(), pager(() => refresh())];
  const match = search('Only keys like lamp.*', () => pages.reset());
  const list = table(
    'Keys',
    [
      ['Key', (row) => link(row.key, address('buckets', bucket, row.key))],
      ['Value', preview, 'fill'],
      ['Revision', (row) => String(row.revision), 'num wide'],
      ['Changed', (row) => when(row.time), 'num wide'],
    ],
    (row) => row.key,
  );
  const refresh = poll(signal, 3000, outcome, async () => {
    const page = await get(path('kv', bucket), { match: match.value.trim(), from: pages.start(), limit: 200, preview: 120 }, signal);
    list.show(page.keys.toSorted((a, b) => a.key.localeCompare(b.key, 'en', { numeric: true })));
    pages.show(page.next);
    if (page.keys.length === 0) return 'No keys.';
  });
  const [name, value] = [h('input', { required: '', spellcheck: 'false' }), editor('Value')];
  const add = async () => {
    // A write would create a removed bucket anew.
    await get(path('streams', bucket), {}, signal);
    const response = await send('PUT', path('kv', bucket, name.value.trim()), { ...value.request(), headers: { 'if-none-match': '*' }, also: [412] });
    if (!response.ok) throw new Error('This key has a value already.');
    refresh();
    return 'Added.';
  };
  const adding = maySome('publish', `$kv.${bucket}`) && folded('Add a key', form('Add', add, [field('Key', name), ...value.fields]));
  const keys = card(bar(h('h2', {}, 'Keys'), match), list.element, pages.element, outcome, adding);
  pane.append(summary('buckets', bucket, signal, adding), keys);

  let [editing, ending] = [null, new AbortController()];
  signal.addEventListener('abort', () => ending.abort());
  return ([, key]) => {
    ending.abort();
    editing?.remove();
    ending = new AbortController();
    editing = key ? keyCard(bucket, key, refresh, ending.signal) : null;
    if (editing) keys.before(editing);
    list.choose(key);
  };
});
