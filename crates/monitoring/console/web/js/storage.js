// The tables of streams, consumers and replicas. They are hidden in a realm that stores nothing.

import { number, text, wide } from './columns.js';
import { byId } from './dom.js';
import { bytes, count } from './format.js';
import { badge } from './panels.js';
import { Table } from './tables.js';

const STREAMS = [
  text('Name', (row) => row.name),
  text('Kind', (row) => row.kind),
  number('Messages', (row) => row.messages),
  number('Size', (row) => row.bytes, bytes),
  number('Consumers', (row) => row.consumers, count, wide),
];

const CONSUMERS = [
  text('Stream', (row) => row.stream),
  text('Consumer', (row) => row.name),
  number('Lag', (row) => row.lag),
  number('Delayed or retrying', (row) => row.retrying, count, wide),
  number('Dead', (row) => row.dead),
];

const REPLICAS = [
  text('Node', (row) => row.name),
  { label: 'State', value: (row) => stateOf(row)[0], cell: (td, row) => badge(td, ...stateOf(row)) },
  number('Behind', (row) => row.behind),
  number('Disk left', (row) => (row.up ? row.free_bytes : null), bytes),
];

function stateOf(replica) {
  if (!replica.up) return ['down', 'critical'];
  return replica.full ? ['disk full', 'critical'] : [replica.role, 'good'];
}

/** Returns `show(frame)`. */
export function makeStorage() {
  const table = (name, options) =>
    new Table(byId(name.toLowerCase()), { name, empty: `No ${name.toLowerCase()}.`, ...options });
  const streams = table('Streams', { columns: STREAMS, sort: 3 });
  const consumers = table('Consumers', { columns: CONSUMERS, sort: 2 });
  const replicas = table('Replicas', { columns: REPLICAS, descending: false });
  return ({ storage }) => {
    byId('storage').classList.toggle('absent', !storage);
    byId('no-storage').classList.toggle('absent', Boolean(storage));
    byId('replica-card').hidden = !storage;
    if (!storage) return;
    streams.update(storage.streams.map((row) => ({ ...row, key: row.name })));
    consumers.update(storage.consumers.map((row) => ({ ...row, key: `${row.stream} ${row.name}` })));
    replicas.update(storage.replicas.map((row) => ({ ...row, key: row.node })));
  };
}
