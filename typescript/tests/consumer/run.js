// Installs the tarball into an empty Node.js project and into a Vite project, as a user would. It needs Chromium, and a
// python3 that has the package sinew.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { cpSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { createInterface } from 'node:readline';
import { after, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { gzipSync } from 'node:zlib';
import { chromium } from 'playwright-core';
import { build, preview } from 'vite';
import { Node, path } from '../nodes.js';

const MAX_PAGE_BYTES = 26_000;

const here = fileURLToPath(new URL('.', import.meta.url));
const root = join(here, '../..');
// `.ci/compatibility` names a directory with the last release's pages.
const manual = process.env.MANUAL_DIR ?? join(root, '..');
const { devDependencies } = JSON.parse(readFileSync(join(root, 'package.json')));

async function run(cwd, program, ...args) {
  try {
    return (await promisify(execFile)(program, args, { cwd })).stdout.trim();
  } catch (error) {
    throw new Error(`${error.message}\n${error.stdout}`, { cause: error });
  }
}

const node = await new Node().start();
const peer = spawn('python3', [join(here, 'peer.py'), node.tls], { stdio: 'inherit' });
after(() => peer.kill('SIGKILL'));

// Other checks use dist at the same time, so it must not be compiled again.
const [packed] = JSON.parse(
  await run(root, 'npm', 'pack', '--json', '--ignore-scripts', '--pack-destination', path('.')),
);

async function project(name, files, packages, compilerOptions, sinew = path(packed.filename)) {
  const directory = path(name);
  mkdirSync(directory);
  for (const file of files) cpSync(join(here, file), join(directory, file));
  writeFileSync(join(directory, 'package.json'), JSON.stringify({ type: 'module' }));
  writeFileSync(
    join(directory, 'tsconfig.json'),
    JSON.stringify({ compilerOptions: { target: 'es2022', ...compilerOptions } }),
  );

  const versions = packages.map((each) => `${each}@${devDependencies[each]}`);
  await run(directory, 'npm', 'install', '--prefer-offline', '--no-audit', sinew, ...versions);
  return directory;
}

function typeCheck(directory) {
  return run(directory, join(root, 'node_modules/.bin/tsc'), '--strict');
}

describe('the tarball', { concurrency: true }, () => {
  test('has its licences, and no dependency or install script', () => {
    const others = packed.files.map((file) => file.path).filter((file) => !file.startsWith('dist/'));
    assert.deepEqual(others.sort(), ['LICENSE-APACHE', 'LICENSE-MIT', 'README.md', 'package.json']);

    const { version, scripts, ...rest } = JSON.parse(readFileSync(join(root, 'package.json')));
    assert.deepEqual(
      Object.keys({ ...scripts, ...rest }).filter((key) => /install|(?<!dev)dependencies/i.test(key)),
      [],
    );
    assert.ok(readFileSync(join(root, '../Cargo.toml'), 'utf8').includes(`\nversion = "${version}"`));
  });

  test('works in a Node.js project, whose types have no DOM', async () => {
    const options = { module: 'nodenext', lib: ['es2022'], types: ['node'] };
    const files = ['talk.ts', 'program.ts', 'declared.ts'];
    const directory = await project('program', files, ['ws', '@types/ws', '@types/node'], options);
    await typeCheck(directory);
    assert.equal(await run(directory, process.execPath, 'program.js', node.url), '[3,"42","HELLO PROGRAM",true]');
  });

  test('runs the program of the README under its published name', async (t) => {
    const copy = await run(root, '../packaging/registry-copies', path('.'));
    const options = { module: 'nodenext', lib: ['es2022', 'dom'], types: [] };
    const directory = await project('published', [], [], options, `sinew@file:${path(`registries/${copy}`)}`);
    const installed = JSON.parse(readFileSync(join(directory, 'node_modules/sinew/package.json')));
    assert.notEqual(installed.name, 'sinew');

    const [, code] = readFileSync(join(manual, 'README.md'), 'utf8').match(/^```ts\n(.*?)^```/ms);
    writeFileSync(join(directory, 'readme.ts'), code.replace('ws://127.0.0.1:4700', node.url));
    await typeCheck(directory);

    // Node.js 20 has a global WebSocket only with this flag. The program never ends.
    const flags = globalThis.WebSocket ? [] : ['--experimental-websocket', '--no-warnings'];
    const program = spawn(process.execPath, [...flags, 'readme.js'], { cwd: directory, stdio: ['ignore', 'pipe', 2] });
    t.after(() => program.kill());
    const { value } = await createInterface(program.stdout)[Symbol.asyncIterator]().next();
    assert.equal(value, 'results.root 3');
  });

  test('has types that a CommonJS project finds', async () => {
    const directory = await project('commonjs', [], [], { module: 'commonjs', types: [], noEmit: true });
    const imports = ['sinew', 'sinew/store', 'sinew/attention', 'sinew/arrays'].map(
      (name) => `export * from '${name}';`,
    );
    writeFileSync(join(directory, 'index.ts'), imports.join('\n'));
    await typeCheck(directory);
  });

  test('works in a Vite project, and adds little to a page', async (t) => {
    const options = { module: 'preserve', lib: ['es2022', 'dom'], types: [], noEmit: true };
    const directory = await project('page', ['talk.ts', 'page.ts', 'small.ts'], [], options);
    await typeCheck(directory);

    const bundle = (script) => {
      writeFileSync(join(directory, 'index.html'), `<!doctype html><script type="module" src="/${script}"></script>`);
      return build({ root: directory, logLevel: 'warn', build: { modulePreload: false } });
    };
    await bundle('small.ts');
    const assets = join(directory, 'dist/assets');
    const bytes = readdirSync(assets).reduce((sum, file) => sum + gzipSync(readFileSync(join(assets, file))).length, 0);
    t.diagnostic(`a page that publishes, subscribes and calls has ${bytes} bytes gzipped`);
    assert.ok(bytes <= MAX_PAGE_BYTES, `${bytes} bytes`);

    await bundle('page.ts');
    const server = await preview({ root: directory, logLevel: 'warn', preview: { host: '127.0.0.1', port: 0 } });
    t.after(() => server.close());
    const executablePath = await run(root, 'sh', '-c', 'command -v "${CHROMIUM:-chromium}"');
    const browser = await chromium.launch({ executablePath });
    t.after(() => browser.close());

    const page = await browser.newPage();
    await page.goto(`${server.resolvedUrls.local[0]}?node=${node.url}`);
    await page.waitForFunction(() => document.body.textContent, undefined, { timeout: 60_000 });
    assert.equal(await page.textContent('body'), '[3,"42","HELLO PAGE",true]');
  });

  test('fits the examples of the guides and of its own README', async () => {
    const options = { module: 'nodenext', lib: ['es2022', 'dom'], types: ['node'], noEmit: true, skipLibCheck: true };
    const directory = await project('guide', [], ['ws', '@types/ws', '@types/node', '@nats-io/nats-core'], {
      ...options,
      moduleDetection: 'force',
      checkJs: true,
    });
    writeFileSync(join(directory, 'client.d.ts'), "declare const client: import('sinew').Client;");

    const guides = readdirSync(join(manual, 'docs/guides')).map((page) => `docs/guides/${page}`);
    const examples = [...guides, 'typescript/README.md'].flatMap((page) =>
      [...readFileSync(join(manual, page), 'utf8').matchAll(/^```(ts|js)\n(.*?)^```/gms)].map(
        ([, language, code], index) => [`${basename(page, '.md')}-${index + 1}.${language}`, code],
      ),
    );
    assert.ok(examples.length > 30);
    for (const [file, code] of examples) writeFileSync(join(directory, file), code);
    await typeCheck(directory);
  });
});
