// Node names for display.

import { short } from './format.js';

let names = new Map();

/** Takes the names from a frame. Nodes that share a name also get the end of their id. */
export function updateNames(nodes) {
  const named = nodes.filter((node) => node.name);
  const uses = new Map();
  for (const { name } of named) uses.set(name, (uses.get(name) ?? 0) + 1);
  names = new Map(named.map(({ node, name }) => [node, uses.get(name) > 1 ? `${name} ${short(node)}` : name]));
}

/** The name of a node, or the end of its id if it has none. */
export const nameOf = (id) => names.get(id) ?? short(id);

/** Shortens a name in the middle, since host names tend to differ at the end. */
export function abbreviate(name, max) {
  const letters = [...name];
  if (letters.length <= max) return name;
  return `${letters.slice(0, max - 7).join('')}…${letters.slice(-6).join('')}`;
}

const QUEUES = { live_intake: 'reports for this page', live_events: 'events for viewers', memory_bytes: 'memory of all queues' };

/** What a node's queue holds, in words. */
export const queueName = (name) => QUEUES[name] ?? name.replaceAll('_', ' ');
