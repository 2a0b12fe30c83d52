// The files of the package import each other in no circle. Imports of types count too.

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import ts from 'typescript';

/** The relative paths of modules that a source names. `ts.preProcessFile` would overlook `export * as`. */
function importsOf(source) {
  const paths = [];
  const visit = (node) => {
    if (ts.isStringLiteralLike(node) && /^\.\.?\/.*\.js$/.test(node.text)) paths.push(node.text);
    ts.forEachChild(node, visit);
  };
  visit(ts.createSourceFile('source.ts', source, ts.ScriptTarget.Latest));
  return paths;
}

/** Finds at least one circle in each group of files that reach each other. `sources` maps paths to their text. */
function circlesIn(sources) {
  const circles = [];
  const seen = new Set();

  const visit = (file, trail) => {
    if (trail.includes(file)) circles.push([...trail.slice(trail.indexOf(file)), file].join(' -> '));
    if (seen.has(file)) return;
    seen.add(file);

    for (const path of importsOf(sources.get(file))) {
      visit(join(dirname(file), path).replace(/\.js$/, '.ts'), [...trail, file]);
    }
  };

  for (const file of sources.keys()) visit(file, []);
  return circles;
}

test('a circle is found through every form of import', () => {
  const sources = new Map([
    ['a.ts', "import type { B } from './in/b.js';"],
    ['in/b.ts', "export * as c from '../c.js';"],
    ['c.ts', "type D = import('./d.js').D;"],
    ['d.ts', "export type * from './a.js';"],
  ]);
  assert.deepEqual(circlesIn(sources), ['a.ts -> in/b.ts -> c.ts -> d.ts -> a.ts']);
});

test('the sources have no circle of imports', () => {
  const root = fileURLToPath(new URL('../src', import.meta.url));
  const files = readdirSync(root, { recursive: true }).filter((file) => file.endsWith('.ts'));
  assert.ok(files.includes('index.ts'));
  assert.deepEqual(circlesIn(new Map(files.map((file) => [file, readFileSync(join(root, file), 'utf8')]))), []);
});
