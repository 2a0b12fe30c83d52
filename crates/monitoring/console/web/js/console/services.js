// Services and announcements: a search, the providers and the load of one, and a form to call it.

import { count, latency, short } from '../format.js';
import { address } from '../pages.js';
import { counted } from '../problems.js';
import { get, may, me, path } from './api.js';
import { callCard } from './call.js';
import { badge, bar, card, detail, facts, fill, folded, h, lacking, link, note, pager, poll, search, split, status, table } from './ui.js';

/** A provider's state follows from its calls in about this time. */
const RECENT_MS = 30_000;

/** Announcements on one page. The node reads the state of each. */
const PAGE = 25;

/** Services on one page. */
const SERVICES = 100;

const SCHEMA_PARTS = { argument: 'Argument', result: 'Result', input_item: 'Items from the caller', output_item: 'Items from the provider' };

/** An announcement's metadata as one line. @param {{ metadata: Record<string, string> }} instance */
const stateOf = ({ metadata }) => Object.entries(metadata).map(([key, value]) => `${key}: ${value}`).join(', ') || '–';

/** A row for each instance that the listing has, so that a login stands beside its state. @param {any} announced */
function instanceRows({ name, instances, states }) {
  const rows = states.map((one) => ({ login: one.login ?? '–', state: stateOf(one) }));
  if (instances > states.length) rows.push({ state: `${count(instances - states.length)} more, not shown here` });
  return (rows.length > 0 ? rows : [{}]).map((row, at) => ({ ...row, name, instances, at }));
}

/** A search has one page, and a node that does not answer has no part in a listing. @param {any} answer @param {number} limit of a search, or 0 */
function gaps({ services: rows, missing }, limit) {
  const cut = limit > 0 && rows.length >= limit ? ` These are the best ${limit} results. More words narrow the search.` : '';
  return cut + (missing > 0 ? ` ${counted(missing, 'node')} did not answer, so this list may be incomplete.` : '');
}

/**
 * Judges a provider by its calls since `before`. Its counters alone do not say when the calls were made.
 * @param {any} row @param {{ calls: number, failed: number }} before @returns {Parameters<typeof badge>}
 */
export function providerState(row, before) {
  const [calls, failed] = [row.calls - before.calls, row.failed - before.failed];
  if (row.avoided || (failed > 0 && failed >= calls / 2 && row.failed >= Math.min(3, row.calls))) return ['failing', 'critical'];
  if (failed > 0) return ['some calls fail', 'warning'];
  if (calls > 0) return ['ok', 'good'];
  if (row.calls === 0) return ['no calls yet', 'none'];
  return [row.failed >= row.calls / 2 ? 'failed earlier, no new calls' : 'no new calls', 'none'];
}

/** The names that are announced and serve nothing, such as users who are online. @param {HTMLInputElement} words @param {AbortSignal} signal */
function announcements(words, signal) {
  const [outcome, pages] = [status(), pager(() => refresh())];
  const list = table(
    'Announcements',
    [
      ['Name', (row) => row.at === 0 && link(row.name, address('services', row.name)), 'wrap'],
      ['Login', (row) => row.login, 'extra'],
      ['State', (row) => row.state, 'wrap extra'],
      ['Instances', (row) => row.at === 0 && count(row.instances), 'num'],
    ],
    (row) => (row.at === 0 ? row.name : `${row.name} ${row.at}`),
  );

  const element = card(h('h2', {}, 'Announcements'), list.element, pages.element, outcome);
  element.classList.add('absent');
  const refresh = poll(signal, 5000, outcome, async () => {
    const q = words.value.trim();
    const answer = await get('/services', { kind: 'announcements', q, after: !q && pages.start(), limit: PAGE }, signal);
    const { services: rows, next } = answer;
    list.show(rows.flatMap(instanceRows));
    pages.show(next);
    element.classList.toggle('absent', rows.length === 0 && pages.element.hidden);
    return `These names are announced, and serve no calls.${gaps(answer, q ? PAGE : 0)}`;
  });
  return { element, choose: list.choose, reset: pages.reset };
}

/** @type {import('../pages.js').Page} */
export function services(host, signal) {
  const [outcome, pages] = [status(), pager(() => refresh())];
  const words = search('Find by words: print a label', () => Promise.all([pages.reset(), announced.reset()]));
  const announced = announcements(words, signal);
  const name = (row) => [link(row.name, address('services', row.name)), row.about && note(row.about)];
  const list = table(
    'Services',
    [
      ['Service', name, 'wrap'],
      ['Providers', (row) => count(row.instances), 'num'],
      ['Nodes', (row) => count(row.nodes), 'num extra'],
    ],
    (row) => row.name,
  );
  const refresh = poll(signal, 5000, outcome, async () => {
    const q = words.value.trim();
    const answer = await get('/services', { kind: 'procedures', q, after: !q && pages.start(), limit: SERVICES }, signal);
    const { services: rows, next } = answer;
    list.show(rows);
    pages.show(next);
    const none = me.allowed ? 'There is no service that you may call.' : 'No service is running.';
    return (rows.length > 0 ? '' : q ? 'No service fits these words. Try others.' : none) + gaps(answer, q ? SERVICES : 0);
  });
  const lists = h('div', { class: 'lists' }, card(bar(words), list.element, pages.element, outcome), announced.element);
  const navigate = split(host, signal, lists, service);
  return (names) => (list.choose(names[0]), announced.choose(names[0]), navigate(names));
}

/** Gives each row a `key`. The instances of one client have the same id. @param {any[]} providers */
function numbered(providers) {
  const seen = new Map();
  return providers.map((row) => {
    const id = `${row.node} ${row.instance}`;
    seen.set(id, (seen.get(id) ?? 0) + 1);
    return { ...row, key: `${id} ${seen.get(id)}` };
  });
}

/**
 * What each version takes and returns. The providers are asked for it, so it is read less often.
 * @param {string} name @param {(all: any[]) => void} loaded @param {AbortSignal} signal
 */
function schemas(name, loaded, signal) {
  const [content, outcome] = [h('div', { class: 'payload' }), status()];
  const element = card(h('h2', {}, 'Schema'), content, outcome);
  const of = (version) => (version === null ? '' : ` of version ${version}`);
  const parts = ({ version, schema }) =>
    Object.entries(SCHEMA_PARTS)
      .filter(([key]) => schema?.[key] !== undefined)
      .map(([key, title]) => folded(title + of(version), h('pre', { tabindex: '0' }, JSON.stringify(schema[key], null, 2))));

  let shown = '';
  element.classList.add('absent');
  const refresh = poll(signal, 30_000, outcome, async () => {
    const { schemas: all } = await get(path('services', name), { schemas: true }, signal);
    loaded(all);
    // Drawing it again would close what the user has opened.
    if (shown !== JSON.stringify(all)) fill(content, ...all.flatMap(parts));
    shown = JSON.stringify(all);
    element.classList.toggle('absent', !all.some(({ schema, error }) => schema || error));
    return all.map(({ version, error }) => (error ? `The schema${of(version)} is unknown: ${error}. ` : '')).join('');
  });
  return { element, refresh };
}

/** @param {HTMLElement} pane @param {string[]} names @param {AbortSignal} signal */
function service(pane, [name], signal) {
  const [about, outcome, earlier] = [note(), status(), []];
  const keyOf = (row) => row.key;
  const state = (row) => {
    const isBefore = (one) => one.key === row.key && one.calls <= row.calls;
    return badge(...providerState(row, earlier.find(({ rows }) => rows.some(isBefore)).rows.find(isBefore)));
  };
  const providers = table(
    'Providers',
    [
      ['Node', (row) => row.node_name ?? short(row.node)],
      ['State', state],
      ['Version', (row) => row.version ?? '–', 'wide'],
      ['Weight', (row) => count(row.weight), 'num wide'],
      ['Client', (row) => row.client ?? '–', 'wide'],
      ['Region', (row) => row.region || '–', 'wide'],
      ['Calls', (row) => count(row.calls), 'num'],
      ['Failed', (row) => count(row.failed), 'num'],
      ['Latency', (row) => latency(row.latency_us), 'num'],
    ],
    keyOf,
  );
  const announced = table(
    'Announced instances',
    [
      ['Node', (row) => row.node_name ?? short(row.node)],
      ['Login', (row) => row.login ?? '–'],
      ['State', stateOf, 'wrap'],
    ],
    keyOf,
  );
  const calling = callCard(name, signal);
  calling.element.classList.add('absent');
  const [figures, described] = [h('div'), schemas(name, calling.suggestStream, signal)];
  let versions;
  const show = (all) => {
    const sorted = all.toSorted((a, b) => b.failed - a.failed || keyOf(a).localeCompare(keyOf(b)));
    providers.show(sorted.filter((row) => row.serves));
    announced.show(sorted.filter((row) => !row.serves));
  };
  poll(signal, 2000, outcome, async () => {
    const found = await get(path('services', name), {}, signal).catch((error) => (show([]), fill(figures), Promise.reject(error)));
    const { running, waiting, free, missing } = found.load;
    const serves = found.providers.some((row) => row.serves);
    about.textContent = found.about;
    const current = JSON.stringify([...new Set(found.providers.map((row) => row.version))].sort());
    if (versions !== undefined && versions !== current) described.refresh();
    versions = current;
    const rows = numbered(found.providers);
    earlier.push({ at: performance.now(), rows });
    // A hidden tab takes no samples, so several can be too old at once.
    while (performance.now() - earlier[0].at > RECENT_MS) earlier.shift();
    show(rows);
    fill(figures, serves && facts({ 'Running calls': count(running), 'Waiting calls': count(waiting), 'Free slots': count(free) }));
    calling.showVersions(rows.filter((row) => row.serves).map((row) => row.version));
    calling.element.classList.toggle('absent', !serves || !may('call', name));
    return (found.complete ? '' : 'This list may be incomplete.') + lacking([...new Set([...found.missing, ...(serves ? missing : [])])]);
  });

  pane.append(detail(name, address('services'), about, figures, providers.element, announced.element, outcome), described.element, calling.element);
}
