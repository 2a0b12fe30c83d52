import assert from 'node:assert/strict';
import { test } from 'node:test';

import { abbreviate, nameOf, updateNames } from '../../../crates/monitoring/console/web/js/names.js';

test('the id is shown if a name is missing or not unique', () => {
  const nodes = ['edge', 'pi', 'pi', null].map((name, i) => ({ name, node: `12D3KooWabcde${i}` }));
  updateNames(nodes);
  const shown = nodes.map(({ node }) => nameOf(node));
  assert.deepEqual(shown, ['edge', 'pi oWabcde1', 'pi oWabcde2', 'oWabcde3']);
});

test('a long name keeps both ends', () => {
  assert.equal(abbreviate('warehouse-north-17', 12), 'wareh…rth-17');
});
