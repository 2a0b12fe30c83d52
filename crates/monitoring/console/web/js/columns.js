// The kinds of table columns. `pick` takes the column's value from a row.

import { count } from './format.js';
import { nameOf } from './names.js';

export const text = (label, pick, more = {}) => ({
  label,
  value: pick,
  text: (row) => String(pick(row) ?? '–'),
  name: true,
  title: pick,
  ...more,
});
export const number = (label, pick, format = count, more = {}) => ({
  label,
  value: pick,
  text: (row) => format(pick(row)),
  num: true,
  ...more,
});
export const node = (label, pick, more = {}) => ({
  label,
  value: (row) => nameOf(pick(row)),
  text: (row) => nameOf(pick(row)),
  title: pick,
  ...more,
});
export const wide = { wide: true };
