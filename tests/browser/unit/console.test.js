import assert from 'node:assert/strict';
import { test } from 'node:test';

import { who } from '../../../crates/monitoring/console/web/js/console/access.js';
import { folded } from '../../../crates/monitoring/console/web/js/console/clients.js';
import { indented } from '../../../crates/monitoring/console/web/js/console/payload.js';
import { nearlyMatches } from '../../../crates/monitoring/console/web/js/console/topic.js';
import { watchProblems } from '../../../crates/monitoring/console/web/js/problems.js';

test('indented JSON keeps its numbers and strings', () => {
  assert.equal(indented('{"a": [1.0,{}],"b,":"x\\": {"}'), '{\n  "a": [\n    1.0,\n    {}\n  ],\n  "b,": "x\\": {"\n}');
  assert.equal(indented('{broken'), null);
});

test('a pattern nearly matches with a mistyped, missing or extra token', () => {
  for (const pattern of ['sensor.>', 'sensors.*', 'Sensors.hall.temp', 'sensors.hall.temp.*', 'sensors/#']) {
    assert.ok(nearlyMatches(pattern, 'sensors.hall.temp'), pattern);
  }
  assert.ok(!nearlyMatches('orders.>', 'sensors.hall.temp'));
});

test('the idle connections of one browser are one row', () => {
  const client = (session, remote, more) => ({ node: 'n', protocol: 'http', name: 'Mozilla/5.0', subscriptions: 0, session, remote, ...more });
  const all = [client(1, '[::1]:1', { subscriptions: 1 }), client(2, '[::1]:2'), client(3, '[::1]:3'), client(4, '[::2]:4'), client(5, '[::1]:5', { access_name: 'ops' })];
  assert.deepEqual(folded(all).map((row) => [row.session, row.connections]), [[1, 1], [2, 2], [4, 1], [5, 1]]);
});

test('a denied name that was only claimed says so', () => {
  const rows = [{ name: 'ops' }, { name: 'ops?' }, { action: 'connect', subject: 'ops' }, { action: 'publish', subject: 'a', address: '::1' }];
  assert.deepEqual(rows.map(who), ['ops', 'ops (not logged in)', 'ops (not logged in)', '::1']);
});

test('a consumer is an alarm until its backlog shrinks', () => {
  const problems = watchProblems();
  const at = (seconds, lag) => problems({ time_ms: seconds * 1000, storage: { streams: [], consumers: [{ stream: 's', name: 'c', lag, retrying: 0 }] } });
  assert.deepEqual([at(0, 500), at(10, 600), at(20, 300), at(30, 300), at(31, 5)].map((all) => all.length), [0, 1, 0, 1, 0]);
});
