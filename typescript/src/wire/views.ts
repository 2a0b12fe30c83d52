// The parts of the control messages about live views. See docs/reference/protocol.md.

import type { Id } from './bytes.js';
import { bool, choice, id64, type Layout, list, optional, pair, peer, text, u32, u64, type Value } from './layout.js';

/** It reads a part of the frame without a copy. */
const bytes: Layout<Uint8Array> = {
  write: (out, value) => out.u64(value.length).bytes(value),
  read: (from) => from.bytes(u64.read(from)),
};

/** A public key. Its text form is slow to compute, so a message does that only when it is asked for its publisher. */
const key: Layout<Uint8Array> = { write: (out, value) => out.bytes(value), read: (from) => from.bytes(32) };

/** A sequence number as a delivered run has it, which is checked only when the application reads it. */
const seq: Layout<Id> = { write: (out, value) => out.u64(value), read: (from) => from.u64() };

const instance = { name: text, provider: peer, instance: id64 };

export const viewSource = choice({
  Presence: [0, { prefix: text, byName: bool }],
  Retained: [1, { pattern: text }],
});

export const viewEvent = choice({
  Instance: [0, { ...instance, metadata: list(pair(text, text)), login: optional(text) }],
  Left: [1, { ...instance, mayReturn: bool }],
  Value: [2, { topic: text, time: id64, ttlMs: u64, publisher: key, instance: id64, seq, len: u32 }],
  Part: [3, { bytes }],
  Deleted: [4, { topic: text, time: id64 }],
  State: [5, { isComplete: bool }],
  Version: [6, { lease: u32, version: id64 }],
});

export type ViewSource = Value<typeof viewSource>;
export type ViewEvent = Value<typeof viewEvent>;
