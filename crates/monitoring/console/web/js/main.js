// Entry point: receives frames and draws the newest one on each repaint.

import { makeAlarmStrip, watchAlarms } from './alarms.js';
import { makeCharts } from './charts.js';
import { makeDetail } from './detail.js';
import { byId, say } from './dom.js';
import { makeEvents } from './events.js';
import { follow } from './feed.js';
import { makeFigures } from './figures.js';
import { makeFind } from './find.js';
import { count, time } from './format.js';
import { memberAlarms, outdated, watchDepartures, withMissing } from './members.js';
import { nameOf, updateNames } from './names.js';
import { History, WINDOWS } from './history.js';
import { makeKeys } from './keys.js';
import { go, makePages } from './pages.js';
import { makePanels } from './panels.js';
import { watchProblems } from './problems.js';
import * as site from './site.js';
import { makeStorage } from './storage.js';
import { makeTheme } from './theme.js';
import { makeTopology } from './topology.js';

const STATES = {
  connecting: 'Connecting',
  live: 'Live',
  stale: 'Stale: no data from the node',
  offline: 'Offline: retrying',
  full: 'Too many viewers on this node: retrying',
  token: 'Not allowed: reload the page to log in',
  unseen: 'Paused: the tab was hidden',
  version: 'The node is newer than this page: reload it',
};

const history = new History();
const charts = makeCharts();
const figures = makeFigures();
const panels = makePanels();
const storage = makeStorage();
const events = makeEvents();
const detail = makeDetail();
const alarmsOf = watchAlarms();
const problemsOf = watchProblems(site.mayOpen);
const departuresOf = watchDepartures();
const alarmStrip = makeAlarmStrip();
let frame = null;
let alarms = [];
/** What the list of alarms says while it is empty, unless that is "No alarms". */
let doubt = null;
let looked = null;
let asked = false;
const topology = makeTopology((node) => {
  looked = node;
  repaint();
});

function draw() {
  asked = false;
  if (!frame) return;
  const secs = document.querySelector('input[name=window]:checked').value;
  say(byId('realm'), frame.realm);
  say(byId('asked'), nameOf(frame.node));
  byId('asked').title = frame.node;
  say(byId('viewers'), count(frame.viewers));
  figures(frame, secs);
  topology(frame);
  detail(frame, looked);
  charts.draw(history, secs);
  panels(frame, secs);
  storage(frame);
  alarmStrip(alarms, doubt);
  const critical = alarms.filter((alarm) => alarm.level === 'critical').length;
  document.title = critical > 0 ? `(${critical}) Sinew` : 'Sinew';
  byId('alarm-count').hidden = alarms.length === 0;
  byId('alarm-count').dataset.level = critical > 0 ? 'critical' : 'warning';
  say(byId('alarm-count'), count(alarms.length));
  events.show();
}

function repaint() {
  if (asked) return;
  asked = true;
  requestAnimationFrame(draw);
}

function take(received) {
  const mesh = site.mesh(received);
  const next = withMissing(received, mesh);
  frame = next;
  doubt = mesh ? null : 'Whether a node is missing is not known. "sinew check" names missing nodes.';
  updateNames(next.nodes ?? []);
  say(byId('departures'), departuresOf(next));
  history.add(next);
  const all = [...alarmsOf(next), ...memberAlarms(next, mesh), ...problemsOf(next), ...site.alarms()];
  alarms = ['critical', 'warning'].flatMap((level) => all.filter((alarm) => alarm.level === level));
  events.add(next.sample ?? []);
  repaint();
}

function link(state) {
  byId('link').dataset.state = state;
  say(byId('link-text'), STATES[state]);
  document.body.classList.toggle('old', state !== 'live');
  byId('outdated').hidden = state === 'live' || !frame;
  if (state === 'live') loadHistory();
  else if (frame) {
    say(byId('outdated'), `The node's last figures are from ${time(frame.time_ms).slice(0, 8)}, so this page does not show the present.`);
    [frame, alarms, doubt] = [outdated(frame), [], 'Alarms are not known without data from the node.'];
    repaint();
  }
}

/** Fills the charts for the time before the page was opened, or while it was disconnected. */
async function loadHistory() {
  let note = '';
  try {
    const past = await site.history();
    history.backfill(past);
    const missing = past.missing.length;
    if (missing > 0) note = `The history lacks ${missing === 1 ? nameOf(past.missing[0]) : `${missing} nodes`}.`;
  } catch {
    note = 'The history could not be loaded.';
  }
  say(byId('history-note'), note);
  repaint();
}

function choose(secs) {
  document.querySelector(`input[name=window][value="${secs}"]`).checked = true;
  repaint();
}

const nextTheme = makeTheme(() => charts.restyle());
byId('window').addEventListener('change', repaint);
makeFind();
makeKeys({
  ...Object.fromEntries(WINDOWS.map((secs, index) => [String(index + 1), () => choose(secs)])),
  p: events.toggle,
  t: nextTheme,
  f: () => go('services', 'input[type=search]'),
  '/': () => go('events', '#filter'),
});
const { pages, isLive } = await site.enter();
makePages(pages, isLive ? 'overview' : 'topics');
if (isLive) follow(take, link, site.liveUrl);
