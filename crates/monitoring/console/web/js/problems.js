// Alarms about applications: failing services, dead letters, and consumers that fall behind.

import { count } from './format.js';
import { address } from './pages.js';

/** @typedef {{ key: string, level: 'warning' | 'critical', text: string, href: string | null }} Alarm */

/** @typedef {(page: string, name?: string) => boolean} MayOpen whether the login may read what a page shows */

/** The shares of failed calls for a warning, and for a critical alarm. */
const [FAILING, BROKEN] = [0.05, 0.5];
/** A consumer is behind if this many messages wait, and no fewer than this long ago. */
const [BACKLOG, BACKLOG_MS] = [100, 10_000];

/** @param {number} n @param {string} noun */
export const counted = (n, noun) => `${count(n)} ${noun}${n === 1 ? '' : 's'}`;

/** @param {MayOpen} [mayOpen] @returns {(frame: any) => Alarm[]} a function that compares each frame with earlier ones */
export function watchProblems(mayOpen = () => true) {
  let backlogs = new Map();
  return (frame) => {
    const [before, now, behind] = [backlogs, frame.time_ms, []];
    backlogs = new Map();
    for (const { stream, name, lag, retrying } of frame.storage?.consumers ?? []) {
      const [key, waiting] = [`${stream} ${name} behind`, lag - retrying];
      let known = before.get(key) ?? { waiting, at: now, isBehind: false };
      if (now - known.at >= BACKLOG_MS) known = { waiting, at: now, isBehind: waiting >= known.waiting };
      backlogs.set(key, known);
      if (!known.isBehind || Math.min(waiting, known.waiting) < BACKLOG) continue;
      const isQueue = frame.storage.streams.some((one) => one.name === stream && one.kind === 'queue');
      const text = isQueue
        ? `The workers of ${stream} fall behind: ${count(waiting)} jobs wait`
        : `Consumer ${name} of ${stream} falls behind: ${count(waiting)} messages wait`;
      behind.push({ key, level: 'warning', text, href: address('streams', stream) });
    }
    return [...failing(frame.windows ?? {}, mayOpen), ...dead(frame.storage?.streams ?? [], mayOpen), ...behind];
  };
}

/** A service that is called rarely is judged by its last minute. @param {any} windows @param {MayOpen} mayOpen @returns {Alarm[]} */
function failing(windows, mayOpen) {
  const rows = ['60', '10'].flatMap((secs) => windows[secs]?.by_procedure ?? []).filter((row) => row.events > 0);
  return [...new Map(rows.map((row) => [row.key, row])).values()]
    .filter(({ key, events, failed }) => key !== '(other)' && failed >= FAILING * events)
    .map(({ key, events, failed }) => ({
      key: `${key} failing`,
      level: failed >= BROKEN * events ? 'critical' : 'warning',
      text: `Service ${key} fails ${failed === events ? 'every call' : `${Math.round((100 * failed) / events)} % of its calls`}`,
      href: mayOpen('services', key) ? address('services', key) : null,
    }));
}

/** @param {{ name: string, messages: number }[]} streams @param {MayOpen} mayOpen @returns {Alarm[]} */
function dead(streams, mayOpen) {
  const open = streams.find((stream) => stream.name === 'dead-letters')?.messages ?? 0;
  const [end, href] = mayOpen('dead') ? [' to requeue or drop', address('dead')] : [', which your login may not read', null];
  return open > 0 ? [{ key: 'dead', level: 'warning', text: counted(open, 'dead letter') + end, href }] : [];
}
