// What is known about the realm's nodes: which ones are missing, and whose figures are no longer current.

import { count, short, time } from './format.js';
import { nameOf } from './names.js';

/**
 * The facts that `sinew check` reads too. A frame lists a lost node only for a minute, whereas the node stays
 * `missing` until it returns or is forgotten.
 * @typedef {{ missing: { node: string, name: string | null }[], cut_off: boolean }} Mesh
 */

/** More would not fit into an alarm. */
const MAX_NAMES = 10;

/** How long the page says that a node has left. */
const LEFT_MS = 10 * 60_000;

/** A node without the figures that describe the present. @param {any} row */
const silent = ({ node, name, region, state, totals, dropped }) => ({ node, name, region, state, totals, dropped });

/**
 * Adds the missing nodes to a frame, and takes the last figures from the lost ones.
 * @param {any} frame @param {Mesh} [mesh]
 */
export function withMissing(frame, mesh) {
  const nodes = (frame.nodes ?? []).map((node) => (node.state === 'lost' ? { ...silent(node), heard_ms: node.heard_ms } : node));
  const listed = new Set(nodes.map(({ node }) => node));
  const missing = (mesh?.missing ?? []).filter(({ node }) => !listed.has(node));
  return { ...frame, nodes: [...nodes, ...missing.map((node) => ({ ...node, state: 'lost', missing: true }))] };
}

/** The last frame, as it is shown while no newer one arrives. @param {any} frame */
export const outdated = (frame) => ({ ...frame, outdated: true, nodes: frame.nodes.map((node) => ({ ...silent(node), outdated: true })) });

/** @param {any} frame from `withMissing` @param {Mesh} [mesh] @returns {import('./problems.js').Alarm[]} */
export function memberAlarms(frame, mesh) {
  const names = frame.nodes.filter((node) => node.missing).map(({ node }) => nameOf(node)).sort();
  const more = names.length > MAX_NAMES ? ` and ${count(names.length - MAX_NAMES)} more` : '';
  const who = names.length === 1 ? `Node ${names[0]} is` : `Nodes ${names.slice(0, MAX_NAMES).join(', ')}${more} are`;
  const texts = {
    'cut off': mesh?.cut_off && 'This node has lost half of its realm or more, so its views are incomplete',
    missing: names.length > 0 && `${who} missing. If a node is gone for good, run "sinew forget NODE"`,
  };
  return Object.entries(texts).flatMap(([key, text]) => (text ? [{ key, level: 'warning', text, href: '#/nodes' }] : []));
}

/**
 * Frames drop a node 2 s after it has stopped in good order, which is too soon for a person to notice.
 * @returns {(frame: any) => string} a function that takes each frame from `withMissing`, and says which nodes have left lately
 */
export function watchDepartures() {
  const leavers = new Map();
  return ({ nodes, time_ms: now }) => {
    for (const { node, name, state } of nodes) {
      leavers.delete(node);
      if (state === 'leaving') leavers.set(node, { name: name ?? short(node), at: now });
    }
    for (const [node, { at }] of leavers) if (now - at > LEFT_MS) leavers.delete(node);

    const left = [...leavers.values()].filter(({ at }) => at !== now);
    const latest = left.slice(-MAX_NAMES).map(({ name, at }) => `Node ${name} left at ${time(at).slice(0, 8)}.`);
    return latest.join(' ') + (left.length > MAX_NAMES ? ` ${count(left.length - MAX_NAMES)} more left earlier.` : '');
  };
}
