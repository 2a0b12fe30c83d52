// The trace context follows what a handler sends. The last test registers OpenTelemetry for the whole process.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SpanKind, SpanStatusCode, trace } from '@opentelemetry/api';
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from '@opentelemetry/sdk-trace-node';
import { AppError, serve } from 'sinew';
import { queue } from 'sinew/store';
import { all, latch, Node, open, range, take } from './nodes.js';

const PARENT = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01';
const OTHER = `00-${'1'.repeat(32)}-${'2'.repeat(16)}-00`;
const TRACE = { traceparent: PARENT, tracestate: 'vendor=1' };

const node = await new Node().start();

async function withInner(t) {
  const client = open(t, node);
  await serve(client, 'inner', ({ headers }) => headers);
  return client;
}

test('all that a handler sends has its trace', async (t) => {
  const client = await withInner(t);
  const messages = client.subscribe('news');
  await messages.ready();

  await serve(client, 'outer', async () => {
    await client.publish('news');
    await client.publishReported('news');
    await queue(client, 'jobs').push('job');
    const [streamed] = await all(client.callStream('inner'));
    const [gathered] = await all(client.gather('inner'));
    return [await client.call('inner'), streamed.json(), gathered.result.json()];
  });
  assert.deepEqual(await client.call('outer', 1, { headers: { ...TRACE, secret: 'x' } }), [TRACE, TRACE, TRACE]);
  for (const message of await take(messages, 2)) assert.deepEqual(message.headers, TRACE);

  let inJob;
  await queue(client, 'jobs').run(async () => (inJob = await client.call('inner')), { maxJobs: 1 });
  assert.deepEqual(inJob, TRACE);
  assert.deepEqual([await client.call('inner'), await client.call('outer')], [{}, [{}, {}, {}]]);
});

test('concurrent handlers keep their own traces, also if they are generators', async (t) => {
  const client = await withInner(t);
  const parents = range(30).map((n) => (n % 3 ? PARENT.replace('0af7', `${1000 + n}`) : undefined));
  const allBegan = latch();
  let began = 0;
  await serve(client, 'outer', async function* () {
    if (++began === parents.length) allBegan.resolve();
    await allBegan;
    yield await client.call('inner');
  });

  const ask = async (traceparent) => {
    const [answer] = await all(client.callStream('outer', 1, { headers: traceparent && { traceparent } }));
    return answer.json().traceparent;
  };
  assert.deepEqual(await Promise.all(parents.map(ask)), parents);
});

test('a client that a handler has opened does not inherit its trace', async (t) => {
  const client = await withInner(t);
  await serve(client, 'start', async () => {
    const late = open(t, node);
    await serve(late, 'late', () => late.call('inner'));
  });
  await client.call('start', 1, { headers: TRACE });
  assert.deepEqual(await client.call('late'), {});
});

test('an own header wins, and what is invalid or too long is not passed on', async (t) => {
  const client = await withInner(t);
  await serve(client, 'outer', (request) => client.call('inner', 1, { headers: request.json() }));

  for (const [headers, own, expected] of [
    [TRACE, { traceparent: OTHER }, { traceparent: OTHER }],
    [{ ...TRACE, tracestate: `a=${'b'.repeat(511)}` }, {}, { traceparent: PARENT }],
    [{ traceparent: `cc${PARENT.slice(2)}-more` }, {}, { traceparent: PARENT }],
    [{ traceparent: `${PARENT}-` }, {}, {}],
    [{ traceparent: PARENT.toUpperCase() }, {}, {}],
    [{ traceparent: `00-${'0'.repeat(32)}${PARENT.slice(35)}` }, {}, {}],
  ]) {
    assert.deepEqual(await client.call('outer', own, { headers }), expected);
  }
});

test('an error that a handler passes on is logged with the nested procedure', async (t) => {
  const client = open(t, node);
  await serve(client, 'stock', () => Promise.reject(new AppError(409, 'sold out')));
  await serve(client, 'order', () => client.call('stock'));

  await assert.rejects(client.call('order'), { appCode: 409, text: 'sold out' });
  assert.deepEqual(
    client.warnings.map(({ message }) => message),
    ['the handler of order has passed on an error of stock: 409: sold out'],
  );
});

test('the spans of OpenTelemetry join the trace', async (t) => {
  const exporter = new InMemorySpanExporter();
  new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
  const span = (name, work) => trace.getTracer('shop').startActiveSpan(name, (own) => work().finally(() => own.end()));

  const client = await span('startup', async () => {
    const opened = open(t, node);
    await serve(opened, 'order', () => span('push', () => queue(opened, 'orders').push('job')));
    await serve(opened, 'crash', () => null.field);
    return opened;
  });
  await span('request', () => client.call('order'));
  await queue(client, 'orders').run(() => null.field, { maxJobs: 1 });
  await span('doomed', () => assert.rejects(client.call('crash')));
  await client.call('order');

  const spans = exporter.getFinishedSpans();
  const names = new Map(spans.map((one) => [one.spanContext().spanId, one.name]));
  const line = ({ name, kind, status, parentSpanContext }) =>
    `${name} ${SpanKind[kind]} ${SpanStatusCode[status.code]} ${names.get(parentSpanContext?.spanId)}`;
  assert.deepEqual(spans.map(line), [
    'startup INTERNAL UNSET undefined',
    'push INTERNAL UNSET handle order',
    'handle order SERVER UNSET request',
    'request INTERNAL UNSET undefined',
    'process orders CONSUMER ERROR push',
    'handle crash SERVER ERROR doomed',
    'doomed INTERNAL UNSET undefined',
    'push INTERNAL UNSET undefined',
  ]);
});
