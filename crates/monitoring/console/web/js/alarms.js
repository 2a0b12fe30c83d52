// Derives alarms from frames and shows them, worst first.

import { Keyed, byId, el, say, set } from './dom.js';
import { bytes, count, percent, processors, share } from './format.js';
import { nameOf, queueName } from './names.js';

export const QUEUE_WARNING = 0.5;
export const QUEUE_CRITICAL = 0.9;
const NEAR_LIMIT = 0.9;
const INTAKE_WARNING = 100;
const INTAKE_CRITICAL = 500;
/** How long an alarm stays after its counter last increased. */
const RISING_MS = 10_000;
/** Further alarms are shown only as a count. */
const SHOWN = 12;

/** The level of a queue that is this full. */
export function queueLevel(full) {
  if (full >= QUEUE_CRITICAL) return 'critical';
  return full >= QUEUE_WARNING ? 'warning' : null;
}

/** Returns a function from a frame to its alarms, `{ key, level, text }`. It tracks counters across frames. */
export function watchAlarms() {
  const risen = new Map();
  /** Whether the counter `key` has increased recently. */
  const rises = (key, total, now, seen) => {
    const before = risen.get(key);
    const at = before && total > before.total ? now : (before?.at ?? -Infinity);
    seen.set(key, { total, at });
    return now - at < RISING_MS;
  };
  return (frame) => {
    const now = frame.time_ms;
    const seen = new Map();
    const rising = (key, total) => rises(key, total, now, seen);
    const alarms = [
      ...(frame.nodes ?? []).flatMap((node) => ofNode(node, rising)),
      ...ofStorage(frame.storage ?? {}, frame.nodes ?? []),
      ...ofIntake(frame.intake ?? {}, rising),
    ];
    risen.clear();
    for (const [key, value] of seen) risen.set(key, value);
    return alarms.sort((a, b) => weight(a) - weight(b));
  };
}

/** Sort order: lost nodes, other critical alarms, warnings. */
const weight = ({ level, lost }) => (lost ? 0 : level === 'critical' ? 1 : 2);

function ofNode(node, rising) {
  const name = node.region ? `${nameOf(node.node)} (${node.region})` : nameOf(node.node);
  const key = (what) => `${node.node} ${what}`;
  if (node.state === 'lost') {
    // The missing nodes share one alarm.
    if (node.missing) return [];
    return [{ key: key('lost'), level: 'critical', lost: true, text: `Node ${name} is lost` }];
  }
  const alarms = [];
  if (node.ready === false && node.state === 'up') {
    const failing = (node.failing ?? []).join(', ');
    alarms.push({
      key: key('ready'),
      level: 'critical',
      text: `Node ${name} is not ready${failing && `: ${failing}`}`,
    });
  }
  for (const queue of node.queues ?? []) {
    const full = share(queue.depth, queue.capacity);
    const level = queueLevel(full);
    const text = `Queue ${queueName(queue.queue)} of ${name} is ${percent(full).replace(/\.\d+/, '')} full`;
    if (level) alarms.push({ key: key(`queue ${queue.queue} ${level}`), level, text });
  }
  const dropped = Object.entries(node.dropped ?? {});
  const reasons = dropped.filter(([reason, total]) => rising(key(`drop ${reason}`), total)).map(([reason]) => reason);
  if (reasons.length > 0) {
    alarms.push({ key: key('drops'), level: 'warning', text: `Node ${name} drops messages: ${reasons.join(', ')}` });
  }
  for (const [what, text] of shortages(node)) {
    alarms.push({ key: key(what), level: 'warning', text: `Node ${name} ${text}` });
  }
  return alarms;
}

/** Yields `[key, text]` for each resource a node is short of. Missing figures compare as false. */
function* shortages({ memory, usage }) {
  const { cpu, cpu_limit: cpuLimit, memory_limit: memoryLimit, log_lost: logLost } = usage ?? {};
  if (cpuLimit > 0 && cpu >= NEAR_LIMIT * cpuLimit) {
    yield ['cpu', `uses ${processors(cpu)} of its ${processors(cpuLimit)} processors`];
  }
  if (memoryLimit > 0 && memory >= NEAR_LIMIT * memoryLimit) {
    yield ['memory', `uses ${bytes(memory)} of its memory limit of ${bytes(memoryLimit)}`];
  }
  if (logLost > 0) yield ['log', `could not write ${count(logLost)} log lines: a full disk, or a stalled reader`];
}

function* ofStorage({ problem, replicas = [] }, nodes) {
  if (problem) yield { key: 'storage', level: 'critical', text: `Storage: ${problem}` };
  for (const { node, name, up, full } of replicas) {
    // A lost node has an alarm already.
    if (nodes.some((one) => one.node === node && one.state === 'lost')) continue;
    if (!up) yield { key: `${node} replica`, level: 'warning', text: `The replica on ${name} is down` };
    else if (full) yield { key: `${node} disk`, level: 'critical', text: `The replica on ${name} has a full disk` };
  }
}

function ofIntake(intake, rising) {
  const alarms = [];
  if (intake.depth >= INTAKE_WARNING) {
    const level = intake.depth >= INTAKE_CRITICAL ? 'critical' : 'warning';
    const text = `This view lags: ${count(intake.depth)} reports are queued`;
    alarms.push({ key: `intake ${level}`, level, text });
  }
  if (rising('intake dropped', intake.dropped ?? 0)) {
    const text = `Events are lost on their way to this view (${count(intake.dropped)} so far): its figures are too low`;
    alarms.push({ key: 'intake dropped', level: 'warning', text });
  }
  if (rising('intake forged', intake.forged ?? 0)) {
    const text = `Forged or malformed reports are arriving (${count(intake.forged)} refused)`;
    alarms.push({ key: 'intake forged', level: 'warning', text });
  }
  return alarms;
}

/** Returns `show(alarms, doubt)`. A `doubt` replaces "No alarms". New alarms are announced to screen readers once. */
export function makeAlarmStrip() {
  const news = byId('alarm-news');
  const list = new Keyed(
    byId('alarms'),
    () => el('li', {}, el('a')),
    (li, alarm) => {
      li.dataset.level = alarm.level;
      set(li.firstChild, 'href', alarm.key === 'none' || alarm.href === null ? null : (alarm.href ?? '#/nodes'));
      say(li.firstChild, alarm.text);
    },
  );
  let known = new Set();
  return (alarms, doubt) => {
    const fresh = alarms.filter((alarm) => !known.has(alarm.key));
    known = new Set(alarms.map((alarm) => alarm.key));
    if (fresh.length > 0)
      say(
        news,
        fresh
          .slice(0, 3)
          .map((alarm) => alarm.text)
          .join('. '),
      );
    const shown = alarms.slice(0, SHOWN);
    if (alarms.length > SHOWN) {
      shown.push({ key: 'more', level: 'critical', text: `and ${alarms.length - SHOWN} more` });
    }
    if (alarms.length === 0) shown.push({ key: 'none', level: doubt ? 'unknown' : 'none', text: doubt ?? 'No alarms' });
    list.show(shown, (alarm) => alarm.key);
  };
}
