// The tree of topics. It lists only the levels that are open, and fetches only the values that are in view.

import { count, rate } from '../format.js';
import { address } from '../pages.js';
import { counted } from '../problems.js';
import { get, maySome, me } from './api.js';
import { preview } from './payload.js';
import { publishForm, topic } from './topic.js';
import { badge, bar, button, card, folded, h, lacking, link, poll, search, split, status, table } from './ui.js';

/** Rows of one level at a time. */
const PAGE = 100;
/** With so few topics the whole tree starts open. */
const FEW = 60;

/** @type {import('../pages.js').Page} */
export function topics(host, signal) {
  /** The open levels by name: where their pages start, and the last answer. */
  const levels = new Map([['', { starts: [], page: null }]]);
  const [closed, outcome] = [new Set(), status()];
  let [values, rows] = [new Map(), []];
  const filter = search('Search, or a pattern like sensors.*.temp', () => {
    levels.set('', { starts: [], page: null });
    refresh();
  });

  const open = (name) => levels.has(name) || levels.set(name, { starts: [], page: null });
  const toggle = (name) => {
    if (levels.delete(name)) closed.add(name);
    else open(name);
    draw();
    refresh();
  };
  const turn = (name, forwards) => {
    const level = levels.get(name);
    if (forwards) level.starts.push(level.page.next);
    else level.starts.pop();
    level.page = null;
    return refresh();
  };
  const nameCell = (row) => {
    const cell = h('span');
    cell.style.paddingLeft = `${row.depth * 1.1}rem`;
    if (row.isPager) {
      const { starts, page } = levels.get(row.parent);
      if (starts.length > 0) cell.append(button('Previous', () => turn(row.parent, false)), ' ');
      if (page?.next) cell.append(button(`Next ${PAGE}`, () => turn(row.parent, true)));
      return cell;
    }
    const [isOpen, label] = [levels.has(row.name), row.parent ? row.name.slice(row.parent.length + 1) : row.name];
    const twist = row.below ? button(isOpen ? '▾' : '▸', () => toggle(row.name), 'twist') : h('span', { class: 'twist' });
    if (row.below) Object.assign(twist, { ariaLabel: `Topics below ${row.name}`, ariaExpanded: String(isOpen) });
    const name = row.is_topic ? link(label, address('topics', row.name)) : h('span', {}, label);
    if (!row.is_topic) name.addEventListener('click', () => toggle(row.name));
    cell.append(twist, name);
    return cell;
  };
  const valueCell = (row) => {
    const value = values.get(row.name);
    if (value?.last ?? value?.retained) return preview(value.last ?? value.retained);
    return row.below > 0 && h('span', { class: 'muted' }, counted(row.below, 'topic'));
  };
  const list = table(
    'Topics',
    [
      ['Topic', nameCell],
      ['Last value', valueCell, 'fill'],
      ['Per second', (row) => !row.isPager && rate(row.rate), 'num wide'],
      ['Messages', (row) => !row.isPager && count(row.messages), 'num extra'],
      ['Listeners', (row) => row.is_topic && (row.listeners + row.views ? count(row.listeners + row.views) : badge('none', 'warning')), 'num'],
    ],
    (row) => row.name,
  );

  const flatten = (parent, depth) => {
    const { page, starts = [] } = levels.get(parent) ?? {};
    const own = (page?.rows ?? []).flatMap((row) => [{ ...row, parent, depth }, ...(row.below ? flatten(row.name, depth + 1) : [])]);
    return page && (page.next || starts.length > 0) ? [...own, { name: ` ${parent}`, isPager: true, parent, depth }] : own;
  };
  const draw = () => list.show((rows = flatten('', 0)));
  const inView = () =>
    rows.filter((_, at) => {
      const { top, bottom } = list.body.children[at].getBoundingClientRect();
      return bottom > 0 && top < innerHeight;
    });
  const load = async (name) => {
    const level = levels.get(name);
    if (!level) return;
    level.page = await get('/topics', { under: name, q: !name && filter.value.trim(), after: level.starts.at(-1), limit: PAGE }, signal);
    const branches = level.page.rows.filter((row) => row.below > 0).map((row) => row.name);
    if (levels.get('').page?.topics <= FEW) branches.filter((one) => !closed.has(one)).forEach(open);
    await Promise.all(branches.filter((one) => levels.get(one)?.page === null).map(load));
  };
  const refresh = poll(signal, 1000, outcome, async () => {
    const seen = inView();
    const fresh = rows.filter((row) => levels.get(row.name)?.page === null).map((row) => row.name);
    await Promise.all([...new Set(['', ...seen.map((row) => row.parent), ...fresh])].map(load));
    draw();
    const names = inView().filter((row) => row.is_topic).map((row) => row.name).slice(0, PAGE);
    if (names.length > 0) {
      const peeked = await get('/peek', { topic: names, preview: 80 }, signal);
      values = new Map(peeked.values.map((value) => [value.topic, value]));
      draw();
    }
    const { topics: total, full, missing } = levels.get('').page ?? { topics: 0, missing: [] };
    const none = filter.value.trim() ? 'No topic fits.' : `No topic ${me.allowed ? 'that you may read ' : ''}has had a message lately.`;
    return (total ? `${counted(total, 'topic')}.` : none) + (full ? ' There are more than the nodes can list.' : '') + lacking(missing);
  });

  const tree = card(bar(filter), list.element, outcome, maySome('publish') && folded('Publish on another topic', publishForm(null, refresh)));
  const navigate = split(host, signal, tree, (pane, [name], ending) => topic(pane, name, ending), 'even');
  return (names) => {
    const tokens = names[0]?.split('.') ?? [];
    tokens.slice(1).forEach((_, at) => open(tokens.slice(0, at + 1).join('.')));
    list.choose(names[0]);
    navigate(names);
  };
}
