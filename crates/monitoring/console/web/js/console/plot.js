// A chart of one number over time, drawn by uPlot.

import { h } from './ui.js';

/** The most points that a page keeps for one chart. */
export const PLOT_POINTS = 600;

const digits = new Intl.NumberFormat('en', { maximumSignificantDigits: 15 });

/** uPlot's own labels have at most three decimals. @param {number} value */
export function tickLabel(value) {
  const isExtreme = value !== 0 && (Math.abs(value) >= 1e15 || Math.abs(value) < 1e-6);
  return isExtreme ? Number(value.toPrecision(15)).toExponential() : digits.format(value + 0);
}

const FONT = '11px system-ui, sans-serif';

/** The width that shows the longest label whole. uPlot's own is fixed. @param {unknown} _ @param {string[] | null} labels */
function axisWidth(_, labels) {
  const ruler = Object.assign(document.createElement('canvas').getContext('2d'), { font: FONT });
  return 12 + Math.ceil(Math.max(24, ...(labels ?? []).map((label) => ruler.measureText(label).width)));
}

/**
 * `draw` takes times in seconds, and a value for each.
 * @param {string} label @param {AbortSignal} signal
 * @param {{ scales?: object, yAxis?: object }} options as uPlot has them
 */
export function linePlot(label, signal, { scales = {}, yAxis = {} } = {}) {
  const element = h('div', { class: 'plot', role: 'img', 'aria-label': label });
  const ink = (name) => () => getComputedStyle(element)[name];
  const axis = { stroke: ink('color'), font: FONT, ticks: { show: false }, grid: { stroke: ink('borderTopColor'), width: 1 } };
  const clock = (_, ticks) => ticks.map((seconds) => new Date(seconds * 1000).toLocaleTimeString('en-GB'));
  const axes = [
    { ...axis, size: 24, space: 90, values: clock, incrs: [1, 2, 5, 15, 30, 60, 300, 900, 3600] },
    { ...axis, space: 22, size: axisWidth, values: (_, ticks) => ticks.map(tickLabel), ...yAxis },
  ];
  const series = [{}, { stroke: ink('outlineColor'), width: 1.5, points: { show: false } }];

  let chart;
  signal.addEventListener('abort', () => chart?.destroy());

  const draw = (/** @type {number[]} */ times, /** @type {number[]} */ values) => {
    const size = { width: element.clientWidth, height: element.clientHeight };
    chart ??= new globalThis.uPlot({ ...size, legend: { show: false }, cursor: { show: false }, scales, axes, series }, [times, values], element);
    chart.setSize(size);
    chart.setData([times, values]);
  };
  return { element, draw };
}
