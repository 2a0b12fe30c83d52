// Runs examples/wall in Chromium, checks its levels and measures the bytes they save: `node wall.js SINEW`.
// The browser is a client of node 1, the sources of node 2, and a recorder of node 3.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { isDeepStrictEqual } from 'node:util';

import { openBrowser, openPage, until } from './browser.js';
import { Mesh, pause } from './mesh.js';

const EXAMPLE = fileURLToPath(new URL('../../examples/wall', import.meta.url));
const SOURCES = 300;
const FULL_RATE = SOURCES * 20;
/** Two rows of five tiles. */
const VIEWPORT = { width: 1280, height: 440 };
/** A multiple of the longest interval. */
const MEASURE_MS = Number(process.env.WALL_SECONDS ?? 4) * 1000;

const mesh = new Mesh(process.argv[2]);
const socket = (i) => `ws://${mesh.ip(i)}:4700`;

/** Starts a process that ends with the mesh. Its `lines` grow as it prints. */
function start(program, ...args) {
  const child = mesh.adopt(spawn(program, args, { cwd: EXAMPLE, stdio: ['ignore', 'pipe', 'inherit'] }));
  child.lines = [];
  createInterface(child.stdout).on('line', (line) => child.lines.push(line));
  return child;
}

const subscribe = (i, pattern) => start(mesh.sinew, 'sub', pattern, '--json', '--quiet', '--server', mesh.server(i));

async function eventually(what, condition) {
  for (const end = Date.now() + 30_000; !(await condition()); await pause(100)) {
    assert.ok(Date.now() < end, `timed out waiting for ${what}`);
  }
}

async function counter(i, name) {
  const text = await (await fetch(`${mesh.page(i)}/metrics`)).text();
  return Number(new RegExp(`^sinew_${name}_total (\\S+)`, 'm').exec(text)[1]);
}

/** Waits until the sources' node has these numbers of topics per wanted interval. */
async function wanted(expected) {
  let counts;
  const reached = async () => {
    const topics = await (await fetch(`${mesh.page(2)}/api/v1/topics`)).json();
    counts = {};
    for (const { topic, every_ms: ms } of topics) if (topic.startsWith('wall.')) counts[ms] = (counts[ms] ?? 0) + 1;
    return isDeepStrictEqual(counts, expected);
  };
  await eventually('the intervals', reached).catch(() => assert.deepEqual(counts, expected));
}

/** Rates per second. The browser and the sources are the only clients of their nodes. */
async function measure(what) {
  const read = () => Promise.all([counter(1, 'bytes_out'), counter(2, 'bytes_in'), counter(2, 'published')]);
  await pause(1000);
  const [before, begun] = [await read(), performance.now()];
  await pause(MEASURE_MS);
  const [after, secs] = [await read(), (performance.now() - begun) / 1000];
  const [browser, sources, messages] = after.map((total, i) => Math.round((total - before[i]) / secs));
  console.log(`${what}: ${browser} B/s into the browser, ${sources} B/s and ${messages} messages/s from the sources`);
  return { browser, sources, messages };
}

function assertSaved(what, bytes, without) {
  console.log(`  ${(100 * (1 - bytes / without)).toFixed(1)} % fewer bytes ${what}`);
  assert.ok(bytes > 0 && bytes <= 0.05 * without, what);
}

/** Each way of changing a tile's level reaches its source on the other node. */
async function checkLevels(page) {
  const demand = subscribe(2, '$demand.wall.0');
  const tile = page.locator('section').first();
  const expect = async (level, payload) => {
    await page.waitForSelector(`section:first-child[data-attention=${level}]`);
    await eventually(`the demand ${payload}`, () => JSON.parse(demand.lines.at(-1) ?? '{}').payload === payload);
  };
  await expect('medium', '500 5');
  await tile.hover();
  await expect('high', '100 1');
  const left = performance.now();
  await page.mouse.move(0, 0);
  await expect('medium', '500 5');
  assert.ok(performance.now() - left >= 2000, 'the level is held after the pointer leaves');
  await page.keyboard.press('Tab');
  await expect('high', '100 1');
  await page.keyboard.press('Space');
  await tile.locator('input').blur();
  await page.evaluate(() => scrollTo(0, 5000));
  await page.waitForSelector('section:nth-child(2)[data-attention=low]');
  await expect('high', '100 1');
  await tile.locator('input').dispatchEvent('click');
  await expect('low', '2000 10');
  await page.evaluate(setHidden, true);
  await expect('none', '5000 20 nobody');
  await page.evaluate(setHidden, false);
  await expect('low', '2000 10');
  console.log('view, hover, focus, pin and a hidden page change the demand at the source');
}

/** The driver keeps every page visible, so this imitates what the browser does for a hidden one. */
function setHidden(value) {
  Object.defineProperty(document, 'hidden', { value, configurable: true });
  document.dispatchEvent(new Event('visibilitychange'));
}

function assertComplete(lines) {
  const last = new Map();
  for (const line of lines) {
    const { topic, payload } = JSON.parse(line);
    assert.ok(payload, line);
    const { seq } = JSON.parse(payload);
    assert.equal(seq, (last.get(topic) ?? seq - 1) + 1, `a gap in ${topic}`);
    last.set(topic, seq);
  }
  assert.equal(last.size, SOURCES);
  console.log(`  the recorder got ${lines.length} messages without a gap`);
}

async function run(browser) {
  for (const i of [1, 2, 3]) await mesh.start(i, 'wall');
  const server = start(process.execPath, 'serve.js', '0');
  const sources = start(process.execPath, 'sources.js', socket(2));
  await eventually('the example to start', () => server.lines.length > 0 && sources.lines.length > 0);
  const open = async (query) => {
    const opened = await openPage(browser, `${server.lines[0]}?server=${socket(1)}${query}`, { viewport: VIEWPORT });
    const filled = (all) => [...document.querySelectorAll('p')].filter((p) => /\d/.test(p.textContent)).length === all;
    await until(opened.page, 'a value on every tile', filled, SOURCES);
    return opened;
  };

  const plain = await open('&levels=off');
  await wanted({ 0: SOURCES });
  const without = await measure('without levels');
  await plain.context.close();

  const { page, console: errors } = await open('');
  await wanted({ 500: 10, 2000: SOURCES - 10 });
  const levels = await measure('with levels');
  assertSaved('into the browser', levels.browser, without.browser);
  assertSaved('from the sources', levels.sources, without.sources);

  const recorder = subscribe(3, 'wall.>');
  await wanted({ 0: SOURCES });
  const recorded = await measure('with levels and a recorder');
  assertSaved('into the browser', recorded.browser, without.browser);
  assert.ok(recorded.messages > 0.8 * FULL_RATE, 'the sources run at full rate');
  assertComplete(recorder.lines);
  recorder.kill();

  await checkLevels(page);
  assert.deepEqual(errors, []);
}

const browser = await openBrowser();
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => mesh.end().then(() => process.exit(1)));
try {
  await run(browser);
} catch (error) {
  console.log(error, mesh.lastWords());
  process.exitCode = 1;
} finally {
  await browser.close();
  await mesh.end();
}
