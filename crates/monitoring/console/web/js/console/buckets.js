// A bucket's keys, and an editor for one with its history.

import { bytes } from '../format.js';
import { address } from '../pages.js';
import { get, may, path, send } from './api.js';
import { bytesOf, editor, headersOf, preview, textOf, viewer } from './payload.js';
import { listing, summary } from './streams.js';
import { bar, button, card, detail, field, folded, form, h, link, pager, poll, report, search, status, table, when } from './ui.js';

export const buckets = listing('bucket', (pane, [bucket, key], signal) => {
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
  list.choose(key);
  const refresh = poll(signal, 3000, outcome, async () => {
    const page = await get(path('kv', bucket), { match: match.value.trim(), from: pages.start(), limit: 200, preview: 120 }, signal);
    list.show(page.keys.toSorted((a, b) => a.key.localeCompare(b.key, 'en', { numeric: true })));
    pages.show(page.next);
    if (page.keys.length === 0) return 'No keys.';
  });
  const [name, value] = [h('input', { required: '', spellcheck: 'false' }), editor('Value')];
  const add = async () => {
    const response = await send('PUT', path('kv', bucket, name.value.trim()), { ...value.request(), headers: { 'if-none-match': '*' }, also: [412] });
    if (!response.ok) throw new Error('This key has a value already.');
    refresh();
    return 'Added.';
  };
  const adding = folded('Add a key', form('Add', add, [field('Key', name), ...value.fields]));
  pane.append(summary('buckets', bucket, signal));
  if (key) pane.append(keyCard(bucket, key, refresh, signal));
  pane.append(card(bar(h('h2', {}, 'Keys'), match), list.element, pages.element, outcome, adding));
});

/** @param {string} bucket @param {string} key @param {() => any} changed @param {AbortSignal} signal */
function keyCard(bucket, key, changed, signal) {
  const [url, outcome, deleted] = [path('kv', bucket, key), status(), status()];
  const [value, payload, mayWrite] = [editor('Value'), viewer(), may('publish', `$kv.${bucket}.${key}`)];
  const open = async (row) => {
    const [entry] = (await get(url, { history: true, from: row.revision, limit: 1 }, signal)).keys;
    history.choose(row.revision);
    payload.show(entry?.revision === row.revision ? bytesOf(entry) : null);
  };
  const history = table(
    'History',
    [
      ['Revision', (row) => button(String(row.revision), () => report(outcome, () => open(row)))],
      ['Value', preview, 'fill'],
      ['Size', (row) => bytes(row.size), 'num wide'],
      ['Changed', (row) => when(row.time), 'num'],
    ],
    (row) => row.revision,
  );
  let revision = '"0"';
  const load = async () => {
    const response = await send('GET', url, { also: [404], signal });
    const content = new Uint8Array(response.ok ? await response.arrayBuffer() : new ArrayBuffer(0));
    const [text, headers] = [textOf(content), response.ok ? headersOf(response) : {}];
    revision = response.headers.get('etag') ?? '"0"';
    // A field would change binary data and carriage returns.
    editing.hidden = !mayWrite || text === null || text.includes('\r');
    payload.show(editing.hidden && response.ok ? content : null, headers);
    if (headers['content-type'] === 'text/plain; charset=utf-8') delete headers['content-type'];
    [value.text.value, value.headers.value] = [text ?? '', Object.entries(headers).map((pair) => pair.join('=')).join('\n')];
    const page = await get(url, { history: true, limit: 1000, preview: 120 }, signal);
    history.show(page.keys.toReversed().slice(0, 50));
    if (!response.ok) return 'This key has no value.';
  };
  const write = async (method, request) => {
    const response = await send(method, url, { ...request, headers: { 'if-match': revision }, also: [412] });
    if (!response.ok) throw new Error('Somebody has changed this key meanwhile, so nothing was saved. Reload it to see the change.');
    await Promise.all([report(outcome, load), changed()]);
    return method === 'PUT' && `Saved as revision ${(await response.json()).revision}.`;
  };
  const remove = () => confirm(`Delete ${key}?`) && report(deleted, () => write('DELETE', {}));
  const reload = button('Reload', () => report(outcome, load));
  const editing = form('Save', () => write('PUT', value.request()), value.fields, reload, button('Delete', remove, 'danger'));
  editing.hidden = true;
  report(outcome, load);
  return detail(key, address('buckets', bucket), editing, outcome, deleted, history.element, payload.element);
}
