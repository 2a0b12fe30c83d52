// All control messages. Those about services and views are defined here, so that other pages do not load them.

import { BASIC_MESSAGES, type Codec, codecOf, refusal, welcome } from './basic.js';
import { bool, choice, id64, list, named, optional, pair, peer, struct, text } from './layout.js';
import { u8, u16, u32, u64, type Value, type Variant } from './layout.js';
import { viewEvent, viewSource } from './views.js';

export * from './basic.js';

export const HEALTHS = ['good', 'degraded', 'down'] as const;

const address = choice({ V4: [0, { ip: list(u8, 4), port: u16 }], V6: [1, { ip: list(u8, 16), port: u16 }] });
const metadata = list(pair(text, text));
const announce = { lease: u32, name: text, ttlMs: u64, metadata };
const cache = struct({ ttlMs: u32, negativeTtlMs: u32, maxBytes: u32, vary: list(text) });
const instance = struct({ name: text, node: peer, provider: peer, instance: id64, metadata, ttlMs: u64, region: text });

const lookupOutcome = choice({
  Found: [0, { instances: list(instance) }],
  NotFound: [1],
  NoPeers: [2],
  TimedOut: [3],
  Refused: [4, { refusal }],
});

const searchOutcome = choice({
  Ok: [0, { missing: u32, rows: list(struct({ name: text, fit: u16, instances: u32, metadata })) }],
  Err: [1, { refusal }],
});

export const control = choice({
  ...BASIC_MESSAGES,
  Welcome: [1, { ...welcome, admin: optional(address) }],
  Settle: [14, { nonce: id64 }],
  Settled: [15, { nonce: id64, nodes: u32, missing: u32 }],
  Announce: [16, announce],
  Announced: [17, { lease: u32, ttlMs: u64 }],
  LeaseEnded: [18, { lease: u32, refusal: optional(refusal) }],
  Renew: [19, { lease: u32 }],
  Withdraw: [20, { lease: u32 }],
  Lookup: [21, { request: u32, name: text, deadlineMs: u64 }],
  LookupResult: [22, { request: u32, outcome: lookupOutcome }],
  ListServices: [23, { request: u32, after: optional(text) }],
  ServicePage: [24, { request: u32, services: list(struct({ name: text, instances: u32, nodes: u32 })), more: bool }],
  WatchServices: [25, { request: u32, prefix: text }],
  ServiceChanged: [26, { request: u32, name: text, instances: u32 }],
  Serve: [29, { ...announce, concurrency: u32, idempotent: bool, cache: optional(cache) }],
  ServeHealth: [30, { lease: u32, health: named(HEALTHS) }],
  FindServices: [36, { request: u32, question: text, waitMs: u32 }],
  ServicesFound: [37, { request: u32, outcome: searchOutcome }],
  LookupReported: [45, { request: u32, outcome: lookupOutcome, missing: list(peer), isCut: bool }],
  AnnounceWithLogin: [50, announce],
  OpenView: [51, { view: u32, source: viewSource }],
  CloseView: [52, { view: u32 }],
  ViewEvents: [53, { view: u32, events: list(viewEvent) }],
  ViewEnded: [54, { view: u32, refusal }],
  LeaseVersion: [57, { version: u64, ageMs: u64 }],
  Reconnected: [58, { version: u64 }],
});

/** A welcome has the fields that `BASIC_MESSAGES` reads. */
export type Control =
  Exclude<Value<typeof control>, { type: 'Welcome' }> | Omit<Variant<Value<typeof control>, 'Welcome'>, 'admin'>;
export type ControlOf<K extends Control['type']> = Variant<Control, K>;

export const { readControl, writeControl } = codecOf<Control>(control);

/** A feature calls this with the client's codec, before it sends one of the messages above. */
export function useAllMessages(codec: Codec<Control>): void {
  Object.assign(codec, { readControl, writeControl });
}
