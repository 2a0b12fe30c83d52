// The search for services. While the field has text, the results replace the table of services.

import { number, text, wide } from './columns.js';
import { byId, say } from './dom.js';
import { count } from './format.js';
import { Table } from './tables.js';

/** A search goes to every node, so it waits for a pause in typing. */
const TYPING_MS = 200;

const COLUMNS = [
  text('Service', (row) => row.name),
  text('About', (row) => row.about || null, { name: false }),
  number('Instances', (row) => row.instances, count, wide),
  number('Fit', (row) => row.fit, (fit) => fit.toFixed(2)),
];

export function makeFind() {
  const field = byId('find');
  const table = new Table(byId('found'), { name: 'Services found', columns: COLUMNS, sort: 3, empty: '' });
  let timer;
  let latest = 0;
  const update = async () => {
    clearTimeout(timer);
    const [question, turn] = [field.value.trim(), ++latest];
    const { services = [], note = '' } = question ? await search(question) : {};
    if (turn !== latest) return;
    table.update(services.map((row) => ({ ...row, key: row.name })), { resort: true });
    say(byId('find-note'), note);
    byId('found').hidden = !question;
    byId('services').hidden = Boolean(question);
  };
  field.addEventListener('input', () => {
    clearTimeout(timer);
    timer = setTimeout(update, TYPING_MS);
  });
  field.form.addEventListener('submit', (event) => {
    event.preventDefault();
    update();
  });
}

async function search(question) {
  try {
    const response = await fetch(`api/v1/find?${new URLSearchParams({ q: question, wait_ms: 1000 })}`);
    const { services, missing, error } = await response.json();
    if (!response.ok) return { note: `The search failed: ${error}.` };
    const found = services.length > 0 ? `${services.length} found.` : 'No service fits these words. Try others.';
    const silent = missing > 0 ? ` ${missing === 1 ? 'One node' : `${missing} nodes`} did not answer.` : '';
    return { services, note: found + silent };
  } catch {
    return { note: 'The search failed: the node did not answer.' };
  }
}
