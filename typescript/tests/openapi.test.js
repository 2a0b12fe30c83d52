// The document of `sinew svc openapi`, as the usual generator and the compiler read it.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { test } from 'node:test';
import openapiTS, { astToString } from 'openapi-typescript';
import { announce, serve } from 'sinew';
import ts from 'typescript';
import { Node, open, path, range } from './nodes.js';

const node = await new Node().start();

const ORDER = {
  type: 'object',
  required: ['lines'],
  properties: { lines: { type: 'array', items: { $ref: '#/$defs/Line' } }, gift: { type: 'boolean', default: false } },
  $defs: { Line: { type: 'object', required: ['count'], properties: { count: { type: 'integer' } } } },
};
const RECEIPT = { type: 'object', required: ['total'], properties: { total: { type: 'number' } } };

/** The compiler's errors for a statement that may use the types `Order` and `Receipt`. */
function errorsOf(statement) {
  const lines = [
    "import type { paths } from './realm';",
    "type Create = paths['/req/orders.create']['post'];",
    "type Order = Create['requestBody']['content']['application/json'];",
    "type Receipt = Create['responses'][200]['content']['application/json'];",
    statement,
  ];
  writeFileSync(path('use.ts'), lines.join('\n'));
  const program = ts.createProgram([path('use.ts')], { strict: true, noEmit: true, types: [], lib: ['lib.es5.d.ts'] });
  return ts.getPreEmitDiagnostics(program).map((error) => ts.flattenDiagnosticMessageText(error.messageText, ' '));
}

test('the types of the exported document reject a wrong argument', async (t) => {
  const provider = open(t, node);
  await serve(provider, 'orders.create', () => ({ total: 1 }), { schema: { argument: ORDER, result: RECEIPT } });
  await serve(provider, 'orders.untyped', () => 1);
  await announce(provider, 'orders.announced');

  const document = JSON.parse(await node.sinew('svc', 'openapi'));
  const calls = Object.keys(document.paths).filter((name) => name.startsWith('/req/'));
  assert.deepEqual(calls.sort(), ['/req/orders.create', '/req/orders.untyped', '/req/{service}']);

  writeFileSync(path('realm.ts'), astToString(await openapiTS(document)));
  assert.deepEqual(
    errorsOf('const order: Order = { lines: [{ count: 2 }] }, total = (r: Receipt) => r.total * 2;'),
    [],
  );
  assert.match(errorsOf("const order: Order = { lines: [{ count: 'two' }] };").join(), /'string' is not assignable/);
  assert.match(errorsOf('const order: Order = { gift: true };').join(), /'lines' is missing/);
});

test('a schema that is too deep costs only its own procedure the types', async (t) => {
  const provider = open(t, node);
  for (const levels of [2, 125, 150]) {
    const result = range(levels - 1).reduce((items) => ({ items }), { type: 'integer' });
    await serve(provider, `deep.${levels}`, () => 1, { schema: { result } });
  }

  const { paths, components } = JSON.parse(await node.sinew('svc', 'openapi'));
  assert.ok(paths['/req/deep.2'] && paths['/req/deep.125'] && paths['/req/deep.150']);
  assert.deepEqual(components.schemas['deep.2.result'], { items: { type: 'integer' } });
  assert.deepEqual(components.schemas['deep.125.result'], {});
});

test('an HTTP client calls a version, reads the schemas, and gets JSON as JSON', async (t) => {
  for (const version of ['1', '2']) {
    await serve(open(t, node), 'price', () => ({ version }), { version, schema: { result: { title: version } } });
  }
  await serve(open(t, node), 'text', () => '42');
  const call = (url, accept = '*/*') => fetch(`${node.http}/req/${url}`, { method: 'POST', headers: { accept } });

  for (const version of ['1', '2', '2', '2', '1', '1']) {
    assert.deepEqual(await (await call(`price?version=${version}`)).json(), { version });
  }
  const missing = await call('price?version=3');
  assert.deepEqual([missing.status, missing.headers.get('sinew-executed')], [404, 'no']);
  assert.match((await missing.json()).error, /version 3/);
  assert.equal((await call(`price?version=${'x'.repeat(129)}`)).status, 400);

  const typeOf = async (...args) => (await call(...args)).headers.get('content-type');
  assert.equal(await typeOf('price', 'application/json'), 'application/json');
  assert.equal(await typeOf('price?fresh', 'application/json'), 'application/json');
  assert.equal(await typeOf('price'), 'application/json');
  assert.match(await typeOf('text'), /^text\/plain/);
  assert.equal(await (await call('text')).text(), '42');
  assert.equal(await typeOf('text', 'application/json'), 'application/json');
  assert.equal(await (await call('text', 'application/json')).json(), '42');

  const { schemas } = await (await fetch(`${node.http}/services/price?schemas`)).json();
  assert.deepEqual(
    schemas,
    ['1', '2'].map((version) => ({ version, schema: { result: { title: version } }, error: null })),
  );
});
