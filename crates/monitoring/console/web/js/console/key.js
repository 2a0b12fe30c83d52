// The editor of one key, with the key's history.

import { bytes } from '../format.js';
import { address } from '../pages.js';
import { get, may, path, send } from './api.js';
import { bytesOf, editor, preview, textOf, viewer } from './payload.js';
import { button, detail, facts, fill, form, h, note, pager, report, status, table, when } from './ui.js';

/** Revisions on one page. */
const PAGE = 50;

/** The ETag of a key without a value. */
const NO_VALUE = '"0"';

const CHANGED = 'Somebody has changed this key meanwhile, so nothing was saved. Reload it to see the change.';

/** Why the form could not store this value again as it is. @param {string | null} text @param {any} message */
export function obstacle(text, message) {
  if (!message) return 'This key has changed while it was read. Reload it to edit it.';
  if (message.unreadable) return `This value cannot be shown or edited here: ${message.unreadable}.`;
  if (message.arrays) return 'This value cannot be edited here, because saving would turn its arrays into plain lists.';
  if (text === null) return 'This value is binary, so it cannot be edited here.';
  if (text.includes('\r')) return 'This value cannot be edited here, because a browser would change its carriage returns.';
  if (message.headers_altered) return 'This key cannot be edited here, because saving would damage a header that is not plain text, or lose the type of the value.';
  return Object.keys(message.headers ?? {}).some((name) => name.includes('=')) && 'This key cannot be edited here, because the name of a header contains "=".';
}

/** A condition such as `Nats-Expected-Last-Subject-Sequence` was meant for the write that stored it. @param {object} [headers] */
const withoutConditions = (headers = {}) => Object.fromEntries(Object.entries(headers).filter(([name]) => !/^nats-expected-/i.test(name)));

/** @param {{ expires_in_ms?: number }} message */
function expiry({ expires_in_ms: ms }) {
  return ms === undefined ? 'not by itself' : when(new Date(Date.now() + ms).toISOString());
}

/** @param {string} bucket @param {string} key @param {() => any} changed @param {AbortSignal} signal */
export function keyCard(bucket, key, changed, signal) {
  const [url, topic] = [path('kv', bucket, key), `$kv.${bucket}.${key}`];
  const [value, payload, mayWrite] = [editor('Value'), viewer(), may('publish', topic)];
  const [figures, why, fields] = [h('div'), note(), h('div', { class: 'fields', hidden: '' }, ...value.fields)];
  const past = history(bucket, topic, signal);
  let tag = NO_VALUE;

  /**
   * The message that holds a revision. Unlike the headers of an HTTP response, it has the key's headers as
   * they were written. Fails if the bucket is gone.
   * @param {string} etag
   */
  const stored = async (etag) => {
    const seq = Number(/\d+/.exec(etag)[0]);
    const query = { from: seq || 'new', match: topic, limit: 1, preview: 0 };
    const { messages } = await (await send('GET', path('streams', bucket, 'messages'), { query, signal })).json();
    return seq === 0 ? {} : messages.find((message) => message.seq === seq);
  };
  const load = async () => {
    const response = await send('GET', url, { also: [404, 406], signal });
    const hasValue = response.status !== 404;
    const content = new Uint8Array(response.ok ? await response.arrayBuffer() : new ArrayBuffer(0));
    const loaded = response.headers.get('etag') ?? NO_VALUE;
    const [text, message] = [textOf(content), await stored(loaded)];
    tag = loaded;
    const problem = obstacle(text, message);
    fields.hidden = save.hidden = !mayWrite || Boolean(problem);
    remove.hidden = !mayWrite || !hasValue;
    value.show(text ?? '', withoutConditions(message?.headers));
    payload.show(fields.hidden && response.ok ? content : null, message?.headers);
    fill(figures, hasValue && message && facts({ Expires: expiry(message) }));
    fill(why, hasValue ? (mayWrite || !response.ok) && problem : 'This key has no value.');
    await past.reset();
  };
  const write = async (method, request) => {
    const response = await send(method, url, { ...request, headers: { 'if-match': tag }, also: [412] });
    if (!response.ok) throw new Error(CHANGED);
    const done = method === 'PUT' ? `Saved as revision ${(await response.json()).revision}.` : 'Deleted.';
    await Promise.all([load(), changed()]).catch((error) => Promise.reject(new Error(`${done} But then ${error.message}`)));
    return done;
  };
  const put = async () => {
    // Read again, for the time that is left now.
    const message = await stored(tag);
    if (!message || message.expires_in_ms === 0) throw new Error(CHANGED);
    return write('PUT', value.request({ ttl: message.expires_in_ms && `${message.expires_in_ms}ms` }));
  };

  // All three actions report in one place, so that each message replaces the one before.
  const reload = button('Reload', () => (!value.isEdited() || confirm('Discard what you have typed?')) && report(outcome, load));
  const erase = () => write('DELETE', {}).finally(() => reload.focus());
  const remove = button('Delete', () => confirm(`Delete ${key}?`) && report(outcome, erase), 'danger');
  const editing = form('Save', put, [fields], reload, remove);
  const [save, outcome] = ['.primary', '[role=status]'].map((part) => editing.querySelector(part));
  save.hidden = remove.hidden = true;
  report(outcome, load);
  return detail(key, address('buckets', bucket), figures, why, payload.element, editing, past.element);
}

/** The revisions of a key, newest first. @param {string} bucket @param {string} topic @param {AbortSignal} signal */
function history(bucket, topic, signal) {
  const [url, outcome, payload] = [path('streams', bucket, 'messages'), status(), viewer()];
  const open = async (seq) => {
    const [message] = (await get(url, { from: seq, match: topic, limit: 1 }, signal)).messages;
    list.choose(seq);
    payload.show(message?.seq === seq ? bytesOf(message) : null, message?.headers);
    return message?.seq !== seq && `Revision ${seq} is no longer stored.`;
  };
  const list = table(
    'History',
    [
      ['Revision', (row) => button(String(row.seq), () => report(outcome, () => open(row.seq)))],
      ['Value', preview, 'fill'],
      ['Size', (row) => bytes(row.size), 'num wide'],
      ['Changed', (row) => when(row.time), 'num'],
    ],
    (row) => row.seq,
  );
  const load = async () => {
    let page = { messages: [], next: pages.start() };
    // In a large bucket, the node ends its search before it has found anything.
    do page = await get(url, { before: page.next, match: topic, limit: PAGE, preview: 120 }, signal);
    while (page.messages.length === 0 && page.next !== null);
    list.show(page.messages);
    list.choose(undefined);
    payload.show(null);
    pages.show(page.next);
    return page.messages.length === 0 && pages.start() && 'There are no older revisions.';
  };
  const pages = pager(() => report(outcome, load), ['Newer', 'Older']);
  return { element: h('div', { class: 'fields' }, list.element, pages.element, outcome, payload.element), reset: pages.reset };
}
