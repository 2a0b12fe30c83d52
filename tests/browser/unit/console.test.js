import assert from 'node:assert/strict';
import { test } from 'node:test';

import { who } from '../../../crates/monitoring/console/web/js/console/access.js';
import { may, mayOpen, maySome, me } from '../../../crates/monitoring/console/web/js/console/api.js';
import { folded } from '../../../crates/monitoring/console/web/js/console/clients.js';
import { obstacle } from '../../../crates/monitoring/console/web/js/console/key.js';
import { indented } from '../../../crates/monitoring/console/web/js/console/payload.js';
import { tickLabel } from '../../../crates/monitoring/console/web/js/console/plot.js';
import { providerState } from '../../../crates/monitoring/console/web/js/console/services.js';
import { nearlyMatches } from '../../../crates/monitoring/console/web/js/console/topic.js';
import { memberAlarms, watchDepartures, withMissing } from '../../../crates/monitoring/console/web/js/members.js';
import { watchProblems } from '../../../crates/monitoring/console/web/js/problems.js';

test('indented JSON keeps its numbers and strings', () => {
  assert.equal(indented('{"a": [1.0,{}],"b,":"x\\": {"}'), '{\n  "a": [\n    1.0,\n    {}\n  ],\n  "b,": "x\\": {"\n}');
  assert.equal(indented('{broken'), null);
});

test('a pattern nearly matches with a mistyped, missing or extra token', () => {
  for (const pattern of ['sensor.>', 'sensors.*', 'Sensors.hall.temp', 'sensors.hall.temp.*', 'sensors/#', 'snesors.>', 'ensors.>', 'sensors.ball.temp', 'sensors.hall.tmp']) {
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

test('a label of an axis has the digits of its value', () => {
  assert.deepEqual([1_400_000, 0.00016, 0.1 + 0.2, -0, -2.5, 1.5e-9, 3e20].map(tickLabel), ['1,400,000', '0.00016', '0.3', '0', '-2.5', '1.5e-9', '3e+20']);
});

test('a provider is judged by its new calls', () => {
  const state = (calls, failed, before) => providerState({ calls, failed }, before)[0];
  assert.equal(state(9, 9, { calls: 9, failed: 9 }), 'failed earlier, no new calls');
  assert.equal(state(10, 10, { calls: 9, failed: 9 }), 'failing');
  assert.equal(state(10, 9, { calls: 9, failed: 9 }), 'ok');
  assert.equal(state(20, 1, { calls: 9, failed: 0 }), 'some calls fail');
});

test('a missing node is listed once, and a cut-off node says so', () => {
  const mesh = { missing: [{ node: 'a', name: null }, { node: 'b', name: null }], cut_off: true };
  const frame = withMissing({ nodes: [{ node: 'a', state: 'lost', rates: { published: 5 } }] }, mesh);
  assert.deepEqual(frame.nodes.map((node) => [node.node, node.state, node.rates]), [['a', 'lost', undefined], ['b', 'lost', undefined]]);
  assert.deepEqual(memberAlarms(frame, mesh).map(({ key }) => key), ['cut off', 'missing']);
});

test('a node that has left is named for ten minutes, or until it is back', () => {
  const departures = watchDepartures();
  const at = (seconds, state) => departures({ time_ms: seconds * 1000, nodes: state ? [{ node: 'a', name: 'edge', state }] : [] });
  assert.deepEqual([at(0, 'up'), at(1, 'leaving')], ['', '']);
  for (const seconds of [2, 600]) assert.match(at(seconds), /^Node edge left at \d\d:\d\d:\d\d\.$/);
  assert.equal(at(602), '');

  for (const state of ['up', 'lost']) assert.deepEqual([at(700, 'leaving'), at(701, state), at(702)], ['', '', ''], state);
});

test('a key is not edited if the node could not show its headers as they are', () => {
  assert.ok(!obstacle('text', { headers: { Signature: 'a b' } }));
  assert.match(obstacle('text', { headers: { Signature: 'a b' }, headers_altered: true }), /would damage a header/);
});

test('a key with arrays is not edited', () => {
  assert.match(obstacle('[1.5]', { headers: {}, arrays: true }), /plain lists/);
  assert.match(obstacle('', { headers: {}, arrays: true, unreadable: 'an array has NaN' }), /has NaN/);
});

test('an alarm links only to a page that the login may read', (context) => {
  context.after(() => (me.allowed = null));
  const frame = { windows: { 10: { by_procedure: [{ key: 'a.b', events: 1, failed: 1 }] } }, storage: { streams: [{ name: 'dead-letters', messages: 2 }] } };
  const alarms = (allowed) => ((me.allowed = allowed), watchProblems(mayOpen)(frame));
  assert.deepEqual(alarms({ call: ['a.*'], subscribe: ['$dead.mail.>'] }).map(({ href }) => href), ['#/services/a.b', '#/dead']);
  assert.deepEqual(['mail', 'orders'].map((name) => mayOpen('dead', name)), [true, false]);
  assert.deepEqual(alarms({ call: [], subscribe: ['>'] }).map(({ href }) => href), [null, null]);
});

test('an action is offered if the login may do it for some name', (context) => {
  context.after(() => (me.allowed = null));
  const offers = (publish) => ((me.allowed = { publish }), [maySome('publish'), maySome('publish', '$kv.b')]);
  for (const pattern of ['$kv.>', '$kv.*.key', '$kv.b.lamp.*', '$kv.b.>']) assert.deepEqual(offers([pattern]), [false, true], pattern);
  assert.deepEqual([[], ['>'], ['$kv.c.>']].map(offers), [[false, false], [true, false], [false, false]]);

  me.allowed = { manage: ['billing-*'] };
  assert.deepEqual(['billing-eu', 'orders'].map((name) => may('manage', name)), [true, false]);
});
