// The requests and responses of streams. See "Fields" in docs/reference/stream-protocol.md.

import { type Id, Reader, type Writer } from './bytes.js';
import { beginFrame, endFrame, STREAM } from './frames.js';
import { bool, choice, id64, type Layout, list, named, optional, pair, peer, seq64, struct, text } from './layout.js';
import { u8, u32, u64, type Value, type Variant } from './layout.js';

export const KINDS = ['stream', 'bucket', 'queue'] as const;
export const WHEN_FULL = ['drop-oldest', 'refuse'] as const;

/** A duration, in milliseconds. */
const duration: Layout<number> = {
  write: (out, value) => out.u64(Math.floor(value / 1000)).u32(Math.round((value % 1000) * 1e6)),
  read: (from) => u64.read(from) * 1000 + from.u32() / 1e6,
};

const texts = list(text);
const place = pair(text, seq64);
const ranges = list(pair(seq64, seq64));

const config = struct({
  name: text,
  kind: named(KINDS),
  topics: texts,
  keep: optional(duration),
  keepBytes: optional(u64),
  keepCount: optional(u64),
  keepLast: optional(u64),
  full: named(WHEN_FULL),
  dedup: duration,
  log: u8,
});

const info = struct({ config, id: id64, messages: u64, bytes: u64, firstSeq: seq64, lastSeq: seq64, consumers: u32 });
const scope = { stream: text, streamId: id64, topics: texts, filtered: bool };
const consumer = struct({ stream: text, streamId: id64, name: text, topics: texts });
const listing = { name: optional(text), pattern: optional(text), after: text, stale: bool };

const append = {
  topic: text,
  messages: u32,
  anyId: bool,
  ifRevision: optional(seq64),
  ttlMs: u64,
  delayMs: u64,
  delete: bool,
};

const put = {
  ifLast: optional(seq64),
  ifLastOn: optional(place),
  rollup: optional(choice({ Topic: [0], Stream: [1, { text }] })),
  original: optional(pair(seq64, u64)),
};

export const start = choice({
  First: [0],
  New: [1],
  Seq: [2, { seq: seq64 }],
  TimeMs: [3, { timeMs: u64 }],
  Last: [4],
});
const delay = { afterMs: optional(u64) };
export const verdict = choice({ Done: [0], Retry: [1, delay], Progress: [2], Dead: [3], Postpone: [4, delay] });
const order = choice({ None: [0], Topic: [1], Tokens: [2, { positions: list(u8) }] });
const jobState = named(['waiting', 'blocked', 'delayed', 'running', 'retrying']);
const holder = { consumer, worker: id64 };
const part = struct({ append: struct(append), put: optional(struct(put)) });

export const operation = choice({
  Append: [0, append],
  Create: [1, { config }],
  Consume: [4, { consumer, filtered: bool, start, ackWait: optional(duration), maxDeliveries: optional(u32) }],
  Ack: [6, { ...holder, verdict, ranges }],
  Release: [7, { ...holder, failed: bool }],
  Put: [10, { ...append, ...put }],
  Return: [14, { ...holder, seqs: list(seq64) }],
  Order: [18, { consumer, order }],
  Renew: [22, { ...holder, deliveries: list(pair(seq64, u32)) }],
  Report: [23, { ...holder, attempt: u32, verdict, ranges, error: text }],
  Commit: [26, { parts: list(part), finishes: list(pair(consumer, seq64)) }],
  Undo: [30, { ...holder, seq: seq64, attempt: u32 }],
});

export const request = choice({
  Write: [0, { number: seq64, previous: seq64, oldest: seq64, operation }],
  Fetch: [1, { ...scope, from: seq64, sinceMs: u64, liveAfter: seq64, currentOnly: bool, wait: bool }],
  Pull: [2, { ...holder, number: seq64, max: u32 }],
  Get: [3, { topic: text, stale: bool }],
  List: [4, listing],
  Consumers: [5, { stream: text, after: text }],
  Prepare: [6, { stream: text, replicas: u8, without: texts }],
  Select: [8, { ...scope, which: choice({ Numbers: [0, { numbers: list(seq64) }], Last: [1, { seq: u64 }] }) }],
  Topics: [9, { ...scope, after: optional(place), through: u64, counted: bool }],
  Copies: [13, listing],
  Jobs: [15, { consumer, state: optional(jobState), from: seq64, max: u32 }],
  CopyHealth: [18, { name: text }],
  Latest: [25, { ...scope, through: u64, max: u32, stale: bool }],
  Keys: [26, { ...scope, after: optional(place) }],
});

export const streamLimit = named(['streams', 'consumers', 'keys', 'ids', 'clients', 'open writes', 'runs']);

export const rejection = choice({
  NoLog: [0],
  NoStreamFor: [1, { text }],
  NoSuchStream: [2, { text }],
  NoSuchConsumer: [3, { text }],
  Conflict: [4, { text }],
  Invalid: [5, { text }],
  WrongRevision: [6, { expected: seq64, current: seq64 }],
  Full: [7, { text }],
  Limit: [8, { limit: streamLimit, allowed: u64 }],
  Denied: [9, { text }],
  DiskFull: [10],
  Unavailable: [11, { text }],
  Store: [12, { text }],
  Lost: [13],
  Duplicate: [14, { text }],
});

const label = struct({
  topic: text,
  publisher: peer,
  ttlMs: u64,
  delayMs: u64,
  deleted: bool,
  source: optional(place),
});
const run = struct({ label, firstSeq: seq64, timeMs: u64, deliveries: u32, bytes: u32 });

const consumerInfo = struct({
  name: text,
  filter: texts,
  ackWait: duration,
  maxDeliveries: u32,
  pending: u64,
  inProgress: u64,
  retrying: u64,
  dead: u64,
  missed: u64,
});

const copy = struct({
  direction: named(['to-hub', 'from-hub']),
  position: optional(struct({ born: id64, streamId: id64, seq: u64 })),
  missed: u64,
});
const copyInfo = struct({ stream: info, born: id64, restores: list(pair(id64, id64)), copy: optional(copy) });
const job = struct({
  seq: seq64,
  topic: text,
  state: jobState,
  attempts: u32,
  dueMs: optional(u64),
  error: optional(text),
});

export const response = choice({
  Done: [0],
  Rejected: [1, { rejection }],
  NotExecuted: [2, { rejection }],
  Interrupted: [3],
  Appended: [4, { firstSeq: seq64, messages: u32, duplicate: bool, session: id64, voters: u8 }],
  Page: [5, { runs: list(run), missed: u64, next: u64, atEnd: bool, ackWaitMs: u64 }],
  Streams: [6, { streams: list(info), after: optional(text) }],
  Consumers: [7, { stream: info, consumers: list(consumerInfo), after: optional(text) }],
  Replicas: [8, { nodes: texts }],
  Topics: [9, { topics: list(struct({ topic: text, messages: u64, lastSeq: seq64 })), after: optional(place) }],
  Copies: [15, { copies: list(copyInfo), after: optional(text) }],
  CopyHealth: [
    21,
    { health: optional(struct({ isToHub: bool, backlog: u64, problem: optional(text), makesRoom: bool })) },
  ],
  Jobs: [18, { order, jobs: list(job), next: optional(u64) }],
  Renewed: [24, { leftMs: u64, lost: list(seq64) }],
  Committed: [25, { seqs: list(seq64), session: id64, voters: u8 }],
});

export type Operation = Value<typeof operation>;
export type OperationOf<K> = Variant<Operation, K>;
export type Request = Value<typeof request>;
export type RequestOf<K> = Variant<Request, K>;
export type Rejection = Value<typeof rejection>;
export type Info = Value<typeof info>;
export type StoredRun = Value<typeof run>;
export type ConsumerRef = Value<typeof consumer>;
export type Part = Value<typeof part>;

/** The head of a response, together with the entries that follow it. */
export type Response = Value<typeof response> & { readonly entries: Uint8Array };
export type ResponseOf<K> = Variant<Response, K>;

export function writeRequest(out: Writer, id: Id, head: Request, entries: readonly Uint8Array[] = []): void {
  const frame = beginFrame(out, STREAM);
  out.u8(0).u64(id).u32(0);

  const headStart = out.length;
  request.write(out, head);
  out.setU32(headStart - 4, out.length - headStart);

  for (const entry of entries) out.bytes(entry);
  endFrame(out, frame);
}

export function readResponse(from: Reader): [Id, Response] {
  from.skip(1);
  const id = from.u64();
  const head = response.read(new Reader(from.bytes(from.u32())));
  return [id, Object.assign(head, { entries: from.bytes() })];
}
