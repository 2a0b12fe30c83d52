// The limits of values, and the work that converting them takes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parse, stringify } from '../dist/json.js';
import { random, range } from './nodes.js';

function nested(levels, innermost, wrap = (next) => ({ next })) {
  return range(levels).reduce(wrap, innermost);
}

/** Makes objects that count how often their field is read. */
function counter() {
  const counted = {
    reads: 0,
    object: () => ({
      get field() {
        return ++counted.reads;
      },
    }),
  };
  return counted;
}

test('200 levels are written, and more fail with the path', () => {
  for (const innermost of [1, 2n ** 60n]) {
    const deepest = nested(200, innermost);
    assert.deepEqual(parse(stringify(deepest)[0]), deepest);

    for (const levels of [200, 100_000]) {
      const message = /^chain: (next: ){20}.{0,100}the value has more than 200 levels$/;
      assert.throws(() => stringify({ chain: nested(levels, innermost) }), { message });
    }
  }

  const endless = { toJSON: () => [endless] };
  assert.throws(() => stringify(endless), { message: /^0: 0: .*more than 200 levels/ });
});

test('a cycle fails where it closes, and a repeated object is no cycle', () => {
  const counted = counter();
  const order = { first: counted.object(), lines: [] };
  order.lines.push({ order });
  assert.throws(() => stringify({ order }), {
    message: 'order: lines: 0: order: a value that contains itself has no form in JSON',
  });
  assert.ok(counted.reads <= 3, `${counted.reads} reads`);

  const twice = { id: [1n] };
  assert.equal(stringify([twice, twice, [twice]])[0], '[{"id":[1]},{"id":[1]},[{"id":[1]}]]');
});

test('a field is read at most three times, however deep it is', () => {
  const counted = counter();
  stringify(nested(199, 1n, (next) => [counted.object(), next, counted.object()]));
  assert.ok(counted.reads <= 3 * 2 * 199, `${counted.reads} reads`);
});

test('an integer has at most 4,300 digits', () => {
  const longest = 10n ** 4300n - 1n;
  assert.deepEqual(parse(stringify([longest, -longest])[0]), [longest, -longest]);

  const message = 'ids: 1: the integer has more than 4300 digits';
  assert.throws(() => stringify({ ids: [0, longest + 1n] }), { message });
  assert.throws(() => parse(`{"ids":[0,${'7'.repeat(10_000_000)}]}`), { message });
});

test('random values with large integers come back equal', () => {
  const next = random(7);
  const texts = ['', '"', '\\', '\\"', ` ${2n ** 60n}`, `",${2n ** 60n},"`, '__proto__'];
  const leaves = [
    null,
    true,
    0,
    2 ** 53,
    0.1234567890123456,
    -1.2345678901234567e300,
    2n ** 60n,
    -(2n ** 70n),
    ...texts,
  ];
  const made = [];

  const value = (depth) => {
    const kind = next(depth > 0 ? 8 : 3);
    if (kind < 3) return leaves[next(leaves.length)];
    if (kind === 3 && made.length > 0) return made[next(Math.min(made.length, 20))];

    const items = range(next(4)).map(() => value(depth - 1));
    made.push(kind % 2 ? items : Object.fromEntries(items.map((item) => [texts[next(texts.length)], item])));
    return made.at(-1);
  };

  for (const sent of range(2000).map(() => value(6))) assert.deepEqual(parse(stringify(sent)[0]), sent);
});
