// The schedules of a queue or a stream. The card stays hidden until there is one.

import { duration } from '../format.js';
import { get, may, path, send } from './api.js';
import { bar, button, card, h, pager, poll, report, status, table, when } from './ui.js';

const PAGE = 20;

/** @param {any} row */
function timing(row) {
  if (row.cron) return h('code', {}, `${row.cron} (${row.time_zone})`);
  return row.every_ms ? `every ${duration(row.every_ms / 1000)}` : 'once';
}

/** @param {string} stream @param {AbortSignal} signal */
export function schedules(stream, signal) {
  const outcome = status();
  const removed = status();
  const pages = pager(() => refresh());

  const remove = (name) => send('DELETE', path('streams', stream, 'schedules', name)).then(() => refresh());
  const ask = (name) => confirm(`Remove the schedule ${name}?`) && report(removed, () => remove(name));
  const list = table(
    'Schedules',
    [
      ['Name', (row) => row.name],
      ['When', timing],
      ['Next', (row) => (row.paused ? `paused: ${row.pause_reason}` : when(row.next))],
      ['Owner', (row) => (row.owner === undefined ? 'unknown' : (row.owner ?? 'none'))],
      ['Adds', (row) => row.payload?.slice(0, 120) || row.topic, 'fill'],
      ['', (row) => may('manage', stream) && button('Unschedule', () => ask(row.name), 'danger')],
    ],
    (row) => row.name,
  );

  const element = card(bar(h('h2', {}, 'Schedules')), list.element, pages.element, outcome, removed);
  element.hidden = true;

  const refresh = poll(signal, 3000, outcome, async () => {
    const page = await get(path('streams', stream, 'schedules'), { after: pages.start(), limit: PAGE }, signal);
    list.show(page.schedules);
    pages.show(page.next);
    element.hidden &&= page.schedules.length === 0 && page.next === null;
    return page.schedules.length === 0 && 'No schedules.';
  });
  return element;
}
