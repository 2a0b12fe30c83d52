// Accessibility: keyboard, contrast, narrow screens, reduced motion.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';

const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

const WCAG = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa'];
const CONTRAST = ['color-contrast'];

/** Tab reaches every control, and the focus is visible. */
export async function keyboard({ page, origin }) {
  const stops = {
    overview: ['theme', 'help-open'],
    traffic: ['Topic'],
    services: ['find', 'Service'],
    events: ['filter', 'filter-kind', 'filter-outcome', 'pause'],
  };
  for (const [name, wanted] of Object.entries(stops)) {
    await page.goto(`${origin}/#/${name}`);
    const reached = await tabOrder(page);
    for (const stop of wanted) assert.ok(reached.includes(stop), `Tab reaches ${stop}: ${reached}`);
    assert.equal(reached[0], 'skip');
    const inMesh = reached.filter((stop) => String(stop).startsWith('node'));
    assert.equal(inMesh.length, name === 'overview' ? 1 : 0, 'the mesh is one stop');
  }
}

async function tabOrder(page) {
  await page.reload({ waitUntil: 'domcontentloaded' });
  await page.waitForFunction(() => document.querySelectorAll('#by-topic tbody tr').length > 0);
  await page.evaluate(noteFocus);
  for (let i = 0; i < 70; i += 1) await page.keyboard.press('Tab');
  const noted = await page.evaluate(() => globalThis.focused);
  const again = noted.findIndex(({ name }, index) => index > 0 && name === 'skip');
  const once = again < 0 ? noted : noted.slice(0, again);
  assert.deepEqual(
    once.filter(({ visible }) => !visible),
    [],
    'the focus shows',
  );
  return once.map(({ name }) => name);
}

/** Runs in the page: records each focused element and whether its focus is visible. */
function noteFocus() {
  globalThis.focused = [];
  const isVisible = (at) => {
    if (at.matches('.node')) {
      const { stroke, strokeWidth } = getComputedStyle(at.querySelector('.halo'));
      return stroke !== 'none' && Number.parseFloat(strokeWidth) >= 3;
    }
    const { outlineStyle, outlineWidth } = getComputedStyle(at.matches('.window input') ? at.nextElementSibling : at);
    return outlineStyle !== 'none' && Number.parseFloat(outlineWidth) >= 2;
  };
  document.addEventListener('focusin', ({ target: at }) => {
    const name = at.id || at.className.baseVal || at.className || at.textContent.slice(0, 20) || at.name;
    globalThis.focused.push({ name, visible: isVisible(at) });
  });
}

/** Arrow keys in the mesh, and the keys of the help. */
export async function shortcuts({ page }) {
  await page.focus('#topology .node[tabindex="0"]');
  // Not the detail's text: it is drawn a frame later, and until then may show the very node that comes next.
  const first = await page.evaluate(() => document.activeElement.dataset.node);
  await page.keyboard.press('ArrowRight');
  await page.waitForFunction((before) => {
    const { node } = document.activeElement.dataset;
    return node !== before && document.querySelector('#detail dd').textContent === node;
  }, first);
  await page.keyboard.press('Escape');
  await page.evaluate(() => document.activeElement.blur());
  await page.keyboard.press('/');
  assert.equal(await page.evaluate(() => document.activeElement.id), 'filter');
  await page.keyboard.type('p1t?');
  assert.equal(await page.inputValue('#filter'), 'p1t?', 'keys are letters while somebody writes');
  await page.keyboard.press('Escape');
  await page.evaluate(() => document.activeElement.blur());
  await page.keyboard.press('?');
  assert.ok(await page.evaluate(() => document.querySelector('#help').open));
  await page.keyboard.press('Escape');
  assert.ok(!(await page.evaluate(() => document.querySelector('#help').open)));
}

/** Both themes, by the system and by the switch: without a violation of WCAG 2.1 A and AA that axe knows. */
export async function themes({ page }) {
  await onEachPage(page, async (name) => {
    await page.emulateMedia({ colorScheme: 'light' });
    await judge(page, `${name}: light, by the system`);
    await page.emulateMedia({ colorScheme: 'dark' });
    await judge(page, `${name}: dark, by the system`, CONTRAST);
  });
  await page.emulateMedia({ colorScheme: 'light' });
  await page.evaluate(() => document.activeElement.blur());
  const ground = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await ground();
  await page.keyboard.press('t');
  assert.equal(await ground(), light);
  await page.keyboard.press('t');
  assert.notEqual(await ground(), light);
  await judge(page, 'dark, by the switch', CONTRAST);
  await page.reload({ waitUntil: 'domcontentloaded' });
  assert.notEqual(await ground(), light, 'the choice is kept');
  await page.waitForFunction(() => document.querySelectorAll('#topology .node').length >= 5);
  await page.keyboard.press('t');
  assert.equal(await page.textContent('#theme'), 'Theme: auto');
}

/** Ends on the overview. */
async function onEachPage(page, look) {
  for (const name of ['services', 'streams', 'clients', 'nodes', 'traffic', 'events', 'overview']) {
    await page.click(`#pages a[href="#/${name}"]`);
    await look(name);
  }
}

export async function judge(page, how, runOnly = WCAG) {
  if (!(await page.evaluate(() => 'axe' in globalThis))) await page.evaluate(axe);
  const found = await page.evaluate((rules) => {
    // Some rows of the events stand for all.
    const all = { include: [['html']], exclude: [['#event-table tbody tr:nth-child(n + 6)']] };
    return globalThis.axe.run(all, { runOnly: rules });
  }, runOnly);
  const words = found.violations.flatMap((one) =>
    one.nodes.map((node) => `${one.id}: ${node.target} ${node.failureSummary}`),
  );
  assert.deepEqual(words, [], how);
  assert.ok(
    found.passes.some((one) => one.id === 'color-contrast'),
    'contrast was looked at',
  );
}

/** 390 pixels: nothing sticks out, and the controls can be touched. */
export async function phone({ page }) {
  await page.setViewportSize({ width: 390, height: 844 });
  await onEachPage(page, async (name) => {
    await page.waitForTimeout(700);
    const wide = await page.evaluate(() => document.documentElement.scrollWidth);
    assert.ok(wide <= 390, `${name} is ${wide} pixels wide`);
    await judge(page, `${name}: 390 pixels`, CONTRAST);
  });
  await page.setViewportSize({ width: 1440, height: 900 });
}

export async function motion({ page }) {
  const offset = () =>
    page.evaluate(() => getComputedStyle(document.querySelector('#topology .dots')).strokeDashoffset);
  const moved = async () => {
    const before = await offset();
    await page.waitForTimeout(450);
    return (await offset()) !== before;
  };
  assert.ok(await moved(), 'dots go with the messages');
  await page.emulateMedia({ reducedMotion: 'reduce' });
  assert.ok(!(await moved()), 'and stand still for those who asked for it');
  await page.emulateMedia({ reducedMotion: 'no-preference' });
}
