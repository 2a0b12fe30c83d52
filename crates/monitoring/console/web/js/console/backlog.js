// The chart of a queue's unfinished jobs. Nodes keep no history of them, so it starts when the page is opened.

import { count } from '../format.js';
import { get, path } from './api.js';
import { PLOT_POINTS, linePlot } from './plot.js';
import { card, h, poll, status } from './ui.js';

/** The least ranges keep a new or empty queue's chart readable, and its ticks whole. */
const MIN_SECONDS = 60;
const MIN_JOBS = 4;

/** @param {string} queue @param {AbortSignal} signal */
export function backlog(queue, signal) {
  const points = [];
  const line = linePlot('The backlog over time', signal, {
    scales: {
      x: { range: () => [points[0].time, Math.max(points.at(-1).time, points[0].time + MIN_SECONDS)] },
      y: { range: () => [0, Math.max(MIN_JOBS, ...points.map(({ jobs }) => jobs * 1.1))] },
    },
    yAxis: { values: (_, ticks) => ticks.map((jobs) => (Number.isInteger(jobs) ? count(jobs) : '')) },
  });

  const outcome = status();
  poll(signal, 2000, outcome, async () => {
    const { messages } = await get(path('streams', queue), {}, signal);
    points.push({ time: Math.max(Date.now() / 1000, points.at(-1)?.time ?? 0), jobs: messages });
    if (points.length > PLOT_POINTS) points.shift();

    line.draw(points.map(({ time }) => time), points.map(({ jobs }) => jobs));
    return `Unfinished jobs: ${count(messages)}. Sampled while this page is open.`;
  });
  return card(h('h2', {}, 'Backlog'), line.element, outcome);
}
