// Runs examples/services as docs/guides/services.md describes it. It needs a python3 that has the package sinew.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, mkdirSync, symlinkSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { buffer } from 'node:stream/consumers';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Node, open, path, range, take, until } from '../nodes.js';

const root = fileURLToPath(new URL('../..', import.meta.url));
const example = path('services');
const SHOP = { headers: { Shop: 'berlin' } };

/** The values of one field of a protobuf message. */
function field(message, wanted) {
  let at = 0;
  const varint = () => {
    let value = 0;
    for (let factor = 1; ; factor *= 128) {
      value += (message[at] & 127) * factor;
      if (message[at++] < 128) return value;
    }
  };

  const values = [];
  while (at < message.length) {
    const tag = varint();
    const size = { 1: () => 8, 2: varint, 5: () => 4 }[tag & 7]?.();
    const value = size === undefined ? varint() : message.subarray(at, (at += size));
    if (tag >> 3 === wanted) values.push(value);
  }
  return values;
}

const spans = [];
const collector = createServer(async (request, response) => {
  const within = (messages, number) => messages.flatMap((message) => field(message, number));
  for (const span of [1, 2, 2].reduce(within, [await buffer(request)])) {
    const [trace, id, parent] = [1, 2, 4].map((number) => field(span, number)[0].toString('hex'));
    const hasFailed = within(field(span, 15), 3).includes(2);
    spans.push({ trace, id, parent, name: String(field(span, 5)[0]), hasFailed });
  }
  response.end();
});
await once(collector.listen(0, '127.0.0.1').unref(), 'listening');

const node = await new Node(
  '--admin',
  '127.0.0.1:0',
  '--set',
  `trace.otlp=http://127.0.0.1:${collector.address().port}`,
).start();
const programs = [];
after(() => programs.forEach((program) => program.kill('SIGKILL')));

/** Waits for the program's first line. Its `log` is what it has written to standard error. */
async function start(command, file, ...args) {
  const env = { ...process.env, SINEW_SERVER: node.tls, SINEW_CONTEXT: 'none' };
  const program = Object.assign(spawn(command, [join(example, file), ...args], { env }), { log: '' });
  programs.push(program);
  program.stderr.on('data', (text) => (program.log += text));

  const { done } = await createInterface(program.stdout)[Symbol.asyncIterator]().next();
  assert.ok(!done, program.log);
  return program;
}

cpSync(join(root, '../examples/services'), example, { recursive: true, filter: (file) => !/node_modules/.test(file) });
mkdirSync(join(example, 'node/node_modules'));
symlinkSync(root, join(example, 'node/node_modules/sinew'));
for (const name of ['ws', '@types'])
  symlinkSync(join(root, 'node_modules', name), join(example, 'node/node_modules', name));

const [orders] = await Promise.all([
  start('python3', 'python/orders.py'),
  start('python3', 'python/shipping.py'),
  start(process.execPath, 'node/inventory.js', '1', '100', node.url),
]);

test('the Node.js service has the right types', () => {
  const options = '--strict --checkJs --allowJs --noEmit --skipLibCheck --module nodenext --target es2022'.split(' ');
  const cwd = join(example, 'node');
  execFileSync(join(root, 'node_modules/.bin/tsc'), [...options, 'inventory.js'], { cwd, stdio: 'inherit' });
});

test('one trace spans the two services and the job', async (t) => {
  const client = open(t, node);
  const shipped = client.subscribe('orders.shipped');
  await shipped.ready();

  const [trace, first] = ['0af7651916cd43dd8448eb211c80319c', 'b7ad6b7169203331'];
  const header = `traceparent=00-${trace}-${first}-01`;
  assert.match(await node.sinew('call', 'orders.create', '{"item": "pen"}', '--header', header), /"number":1/);
  assert.deepEqual((await take(shipped, 1))[0].json(), { item: 'pen', quantity: 1 });

  const spanOf = (name) => spans.find((span) => span.trace === trace && span.name === name);
  const names = ['call orders.create', 'call inventory.reserve', 'publish orders.shipped'];
  await until(() => names.every(spanOf));
  const [order, reservation, shipment] = names.map(spanOf);
  assert.deepEqual([order.parent, reservation.parent, shipment.parent], [first, order.id, order.id]);
});

test('the hooks log, add a header and refuse, and a nested error names its procedure', async (t) => {
  const client = open(t, node);
  await assert.rejects(client.call('inventory.reserve', { item: 'pen' }), { text: /needs the header Shop/ });

  const headers = { traceparent: `00-${'1'.repeat(32)}-${'2'.repeat(16)}-01` };
  await assert.rejects(client.call('orders.create', { item: 'cup' }, { headers }), { appCode: 404 });
  await until(() => /orders.create took .* ms/.test(orders.log) && /error of inventory.reserve: 404/.test(orders.log));
  await until(() => spans.filter((span) => span.trace === '1'.repeat(32) && span.hasFailed).length === 2);
});

test('both services describe themselves', async () => {
  const schemaOf = async (name) => JSON.parse(await node.sinew('svc', 'get', name, '--json')).schema;
  assert.deepEqual((await schemaOf('orders.create')).argument.$defs.Order.required, ['item']);
  assert.deepEqual((await schemaOf('inventory.reserve')).result.required, ['shelf', 'version']);
});

test('a canary gets its share of the calls, shows its errors, and is taken out', async (t) => {
  const client = open(t, node);
  await start(process.execPath, 'node/inventory.js', '2', '5', node.url);

  const reserve = (item, version) => client.call('inventory.reserve', { item, quantity: 1 }, { ...SHOP, version });
  const onCanary = async (calls) => {
    const results = [];
    while (results.length < calls) results.push(...(await Promise.all(range(10).map(() => reserve('pen')))));
    return results.filter(({ version }) => version === '2').length;
  };
  const share = await onCanary(2000);
  t.diagnostic(`the canary got ${share} of 2,000 calls`);
  assert.ok(share >= 60 && share <= 140, `${share} of 2,000`);

  for (let round = 0; round < 3; round++) {
    await reserve('ink', '1');
    await assert.rejects(reserve('ink', '2'), { appCode: 1 });
  }
  const metrics = await (await fetch(`${node.admin}/metrics`)).text();
  const count = (outcome) => {
    const series = `sinew_procedure_calls_total{procedure="inventory.reserve",version="2",outcome="${outcome}"} `;
    return Number(metrics.split(series)[1]?.split('\n')[0]);
  };
  assert.deepEqual([count('ok'), count('application')], [share, 3]);

  await node.sinew('svc', 'weight', 'inventory.reserve', '0', '--for-version', '2');
  assert.equal(await onCanary(200), 0);
});
