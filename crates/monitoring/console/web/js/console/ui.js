// The parts that the console's pages are made of. Strings are always inserted as text.

import { Keyed, el, say } from '../dom.js';
import { count } from '../format.js';

/** After this long without an answer, a card says that it may be out of date. */
const LATE_MS = 5000;

/** @typedef {Node | string | null | undefined | false} Child */
/** @typedef {[label: string, cell: (row: any) => Child | Child[], classes?: string]} Column */

/**
 * Fills the pane of a `split`. If it returns a function, the pane stays while the first name is the same, and that
 * function gets the names, now and whenever they change.
 * @typedef {(pane: HTMLElement, names: string[], signal: AbortSignal) => ((names: string[]) => void) | void} Open
 */

/** @param {string} tag @param {object} attributes @param {...Child} children @returns {any} */
export const h = (tag, attributes = {}, ...children) => el(tag, attributes, ...children.filter(Boolean));

/** @param {...Child} children */
export const card = (...children) => h('section', { class: 'card' }, ...children);
/** @param {...Child} children */
export const bar = (...children) => h('div', { class: 'bar' }, ...children);
/** @param {...Child} children */
export const note = (...children) => h('p', { class: 'note' }, ...children);
/** @param {string} text @param {string} href */
export const link = (text, href) => h('a', { href, title: text }, text);
/** @param {string} text @param {'good' | 'warning' | 'critical' | 'none'} mark */
export const badge = (text, mark) => h('span', { class: 'badge', 'data-mark': mark }, text);
/** @param {string} label @param {Node} input */
export const field = (label, input) => h('label', {}, label, input);
export const status = () => h('p', { role: 'status' });

/** A card with a heading, and a link that closes it. @param {string} title @param {string} back @param {...Child} rest */
export const detail = (title, back, ...rest) => card(bar(h('h2', {}, title), link('Close', back)), ...rest);

/** Replaces the children only if they differ, which keeps a selection. @param {Element} parent @param {...Child} children */
export function fill(parent, ...children) {
  const nodes = [...h('div', {}, ...children).childNodes];
  const isSame = nodes.length === parent.childNodes.length && nodes.every((node, at) => node.isEqualNode(parent.childNodes[at]));
  if (!isSame) parent.replaceChildren(...nodes);
}

/** @param {Record<string, Child>} values those without a value are left out */
export function facts(values) {
  const pairs = Object.entries(values).filter(([, value]) => value);
  return h('dl', { class: 'facts' }, ...pairs.map(([name, value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value))));
}

/** Shows the text that `work` returns, or its error. @param {HTMLElement} place @param {() => Promise<any>} work */
export async function report(place, work) {
  const [text, isProblem] = await work().then(
    (result) => [typeof result === 'string' ? result : '', false],
    (error) => [error.message, true],
  );
  place.className = isProblem ? 'problem' : 'note';
  say(place, text);
}

/** Ignores further presses until `work` has ended. A `disabled` button would lose the keyboard's focus. @param {HTMLElement} pressed @param {() => any} work */
async function busy(pressed, work) {
  if (pressed.hasAttribute('aria-disabled')) return;
  pressed.setAttribute('aria-disabled', 'true');
  try {
    await work();
  } finally {
    pressed.removeAttribute('aria-disabled');
  }
}

/** @param {string} label @param {() => any} act @param {string} [style] */
export function button(label, act, style) {
  const element = h('button', { type: 'button', class: style }, label);
  element.addEventListener('click', () => busy(element, act));
  return element;
}

/** @param {string} label @param {() => Promise<any>} submit @param {Child[]} fields @param {...Child} beside */
export function form(label, submit, fields, ...beside) {
  const [go, outcome] = [h('button', { class: 'primary' }, label), status()];
  const element = h('form', {}, ...fields, bar(go, ...beside), outcome);
  element.addEventListener('submit', (event) => {
    event.preventDefault();
    busy(go, () => report(outcome, submit));
  });
  return element;
}

/** @param {string} title @param {Node} content */
export const folded = (title, content) => h('details', {}, h('summary', {}, title), content);

/** Calls `changed` after a pause in typing. @param {string} label @param {() => void} changed */
export function search(label, changed) {
  const input = h('input', { type: 'search', placeholder: label, 'aria-label': label, autocomplete: 'off', spellcheck: 'false' });
  let timer;
  input.addEventListener('input', () => {
    clearTimeout(timer);
    timer = setTimeout(changed, 200);
  });
  return input;
}

/**
 * Runs `load` again and again while the tab is visible. A refusal ends that, so that looking fills no table of denials.
 * While `load` fails, the card around `place` hides its data.
 * @param {AbortSignal} signal @param {number} ms @param {HTMLElement} place for its text or error
 * @param {() => Promise<any>} load
 * @returns {() => Promise<void>} loads at once, after the load that is running
 */
export function poll(signal, ms, place, load) {
  let [timer, running] = [0, Promise.resolve()];
  place.dataset.poll = '';
  const warn = () => {
    if (place.className === 'problem') return;
    place.className = 'late';
    say(place, 'The node has not answered yet, so this may be out of date.');
  };
  const once = async () => {
    clearTimeout(timer);
    if (signal.aborted) return;
    let isRefused = false;
    const noted = (error) => {
      isRefused = [400, 401, 403].includes(error.status);
      throw error;
    };
    const late = setTimeout(warn, LATE_MS);
    if (!document.hidden) await report(place, () => load().catch(noted));
    clearTimeout(late);
    if (!isRefused) timer = setTimeout(refresh, ms);
  };
  const refresh = () => (running = running.then(once));
  // After the caller has finished building its page.
  refresh();
  return refresh;
}

/** A table that updates in place. @param {string} name @param {Column[]} columns @param {(row: any) => any} keyOf */
export function table(name, columns, keyOf) {
  // A column without a label has buttons. It stays in view when a narrow screen cuts the table off.
  const styles = columns.map(([label, , style]) => (label ? style : 'actions'));
  const head = columns.map(([label], at) => h('th', { scope: 'col', class: styles[at] }, label || h('span', { class: 'hidden' }, 'Actions')));
  const body = h('tbody');
  const content = h('table', {}, h('caption', { class: 'hidden' }, name), h('thead', {}, h('tr', {}, ...head)), body);
  const element = h('div', { class: 'scroll', tabindex: '0', role: 'region', 'aria-label': name, hidden: '' }, content);
  let [last, chosen] = [[], undefined];
  const rows = new Keyed(
    body,
    () => h('tr', {}, ...styles.map((style) => h('td', { class: style }))),
    (tr, row) => {
      columns.forEach(([, cell], at) => fill(tr.children[at], ...[cell(row)].flat()));
      tr.classList.toggle('chosen', keyOf(row) === chosen);
    },
  );
  const show = (all = last) => {
    last = all;
    rows.show(all, keyOf);
    element.hidden = all.length === 0;
  };
  const choose = (key) => {
    chosen = key;
    show();
  };
  return { element, body, show, choose };
}

/**
 * A list, and beside it the details of what the address names.
 * @param {HTMLElement} host @param {AbortSignal} signal @param {Node} list
 * @param {Open} open @param {string} [style]
 */
export function split(host, signal, list, open, style = '') {
  const pane = h('div', { class: 'pane' });
  host.append(h('div', { class: `split ${style}` }, list, pane));
  let [ending, first, within] = [new AbortController(), '', undefined];
  signal.addEventListener('abort', () => ending.abort());
  return (/** @type {string[]} */ names) => {
    if (!within || names[0] !== first) {
      ending.abort();
      [ending, first] = [new AbortController(), names[0]];
      pane.replaceChildren();
      within = names.length > 0 ? open(pane, names, ending.signal) : undefined;
    }
    within?.(names);
    if (names.length > 0 && pane.getBoundingClientRect().top < 0) pane.scrollIntoView();
  };
}

/** Steps through the pages of a listing whose answers have the field `next`. @param {() => any} changed @param {string[]} labels */
export function pager(changed, labels = ['Previous', 'Next']) {
  let [starts, next] = [[], null];
  const step = (to) => {
    [starts, next] = [to, null];
    return changed();
  };
  const [back, on] = [button(labels[0], () => step(starts.slice(0, -1))), button(labels[1], () => step([...starts, next]))];
  const element = bar(back, on);
  const show = (following) => {
    next = following;
    [back.hidden, on.hidden] = [starts.length === 0, next === null];
    element.hidden = back.hidden && on.hidden;
  };
  show(null);
  return { element, show, start: () => starts.at(-1), reset: (...to) => step(to) };
}

/** Pages for rows that are all loaded. @param {ReturnType<typeof table>} list @param {number} size rows on a page */
export function paged(list, size) {
  let rows = [];
  const draw = () => {
    const first = pages.start() ?? 0;
    if (first > 0 && first >= rows.length) return pages.reset();
    list.show(rows.slice(first, first + size));
    pages.show(first + size < rows.length ? first + size : null);
    say(range, `${count(first + 1)} to ${count(Math.min(first + size, rows.length))} of ${count(rows.length)}`);
  };
  const [pages, range] = [pager(draw), h('span', { class: 'note' })];
  pages.element.append(range);
  return { element: pages.element, reset: pages.reset, show: (/** @type {any[]} */ all) => ((rows = all), draw()) };
}

const clock = new Intl.DateTimeFormat('sv', { dateStyle: 'short', timeStyle: 'medium' });

/** Today's times have no date. @param {string} time RFC 3339 */
export function when(time) {
  const [day, hour] = clock.format(new Date(time)).split(' ');
  return clock.format(Date.now()).startsWith(day) ? hour : `${day} ${hour}`;
}

/** @param {string[]} nodes */
export const lacking = (nodes) => (nodes.length > 0 ? ` Without ${nodes.join(', ')}: no answer.` : '');
