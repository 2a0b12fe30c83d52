import assert from 'node:assert/strict';
import { test } from 'node:test';

import { indented } from '../../../crates/observe/dashboard/js/console/payload.js';
import { nearlyMatches } from '../../../crates/observe/dashboard/js/console/topic.js';
import { watchProblems } from '../../../crates/observe/dashboard/js/problems.js';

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

test('a consumer is an alarm until its backlog shrinks', () => {
  const problems = watchProblems();
  const at = (seconds, lag) => problems({ time_ms: seconds * 1000, storage: { streams: [], consumers: [{ stream: 's', name: 'c', lag, retrying: 0 }] } });
  assert.deepEqual([at(0, 500), at(10, 600), at(20, 300), at(30, 300), at(31, 5)].map((all) => all.length), [0, 1, 0, 1, 0]);
});
