// Calls the procedures of test_generated.py with openapi-fetch.

import assert from 'node:assert/strict';
import createClient from 'openapi-fetch';
import type { paths } from './realm.js';

const { POST } = createClient<paths>({ baseUrl: process.argv[2], headers: { Accept: 'application/json' } });

async function dataOf<T>(call: Promise<{ data?: T; error?: unknown }>): Promise<T> {
  const { data, error } = await call;
  assert.equal(error, undefined);
  return data as T;
}

for (const body of ['Anna', '10115', '', 'null', '"quoted"\n']) {
  const text: string = await dataOf(POST('/req/echo.text', { body }));
  assert.equal(text, body);
}
for (const body of ['Anna', '10115', null]) assert.equal(await dataOf(POST('/req/echo.optional', { body })), body);
for (const body of [7, '7']) assert.equal(await dataOf(POST('/req/echo.either', { body })), body);

assert.equal(await dataOf(POST('/req/echo.integer', { body: 7 })), 7);
assert.equal(await dataOf(POST('/req/echo.boolean', { body: false })), false);
assert.deepEqual(await dataOf(POST('/req/echo.texts', { body: ['10115'] })), ['10115']);
assert.equal(await dataOf(POST('/req/echo.date', { body: '2027-01-05' })), '2027-01-05');
assert.equal(await dataOf(POST('/req/echo.status', { body: 'paid' })), 'paid');
assert.equal(await dataOf(POST('/req/echo.size', { body: 'm' })), 'm');
assert.deepEqual(await dataOf(POST('/req/echo.point', { body: { x: 1.5 } })), { x: 1.5, y: 0 });

const order = await dataOf(POST('/req/orders.get', { body: 2 }));
assert.equal(order.replaces?.id, 1);
assert.deepEqual(await dataOf(POST('/req/orders.create', { body: order })), order);
assert.deepEqual(await dataOf(POST('/req/orders.latest')), [order]);

assert.equal(await dataOf(POST('/req/orders.cancel', { body: 2 })), undefined);
const label = await dataOf(POST('/req/orders.label', { body: 1, parseAs: 'arrayBuffer' }));
assert.deepEqual([...new Uint8Array(label)], [255, 0]);
assert.equal((await POST('/req/orders.get', { body: 404 })).error, 'no such order');
