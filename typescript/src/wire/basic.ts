// The control messages that every client needs. See docs/reference/protocol.md.

import type { Reader, Writer } from './bytes.js';
import { beginFrame, CONTROL, endFrame } from './frames.js';
import { bool, choice, id64, type Layout, list, named, optional, peer, text } from './layout.js';
import { u16, u32, u64, UnknownVariant, type Value } from './layout.js';

export const PROTOCOL_VERSION = 1;

/** The nonce of the ping with which a node announces that it shuts down. */
export const LAST_PING = 2n ** 64n - 1n;

/** The numbers of the feature bits that this client implements. */
const FEATURE_BITS = [
  1, // limits
  2, // taken
  3, // resumes
  4, // access
  6, // every
  7, // find
  8, // streams
  9, // large headers
  10, // large payloads
  11, // stream topics
  12, // stream rules
  13, // stream copies
  14, // uncounted gaps
  25, // plain writes
  26, // rights
  29, // stream jobs
  40, // renewal
  48, // lasting calls
  50, // leases
  52, // transactions
  56, // release 0.3.0
  57, // release 0.2.0
  60, // lookup reports, lists of nodes, notices
  62, // priorities, timing, live views
  63, // release 0.1.7
];

export const FEATURES = FEATURE_BITS.reduce((bits, bit) => bits | (1n << BigInt(bit)), 0n);

/** A node with this feature has all the others too. The client uses no other node. */
export const RELEASE_020 = 1n << 57n;

/** A node with this feature takes arrays, and counts replaced messages. */
export const RELEASE_030 = 1n << 56n;

/** The feature of a client that reads arrays. For other clients, the node converts them to JSON. */
export const READS_ARRAYS = 1n << 37n;

/** The feature of a client on a fast link, which exchanges large data frames with its node. */
export const LARGE_PARTS = 1n << 38n;

/** The further features of a client that has a password or a token. */
export const LOGIN_FEATURES = (1n << 5n) | (1n << 28n);

// prettier-ignore
export const limit = named([
  'max_clients', 'max_subscriptions_per_client', 'max_subscriptions', 'max_message_bytes', 'max_header_bytes',
  'max_frame_bytes', 'max_run_messages', 'handshake_timeout', 'idle_timeout', 'max_pending_handshakes',
  'publish_window', 'queue_memory', 'max_open_acks', 'control_queue', 'max_services', 'max_services_per_client',
  'lease_ttl', 'max_metadata_bytes', 'max_lookups', 'max_watches', 'max_peers', 'max_calls_per_client', 'max_calls',
  'max_call_bytes', 'max_call_deadline', 'call_queue', 'call_credit', 'max_queue_messages',
]);

// prettier-ignore
export const refusedRun = named([
  'no-subscribers', 'queue-memory', 'open-acks', 'draining', 'denied', 'retained-full', 'store-unavailable',
  'store-full', 'store-refused', 'retained-quota', 'rate-quota', 'streams-unknown',
]);

export const POLICIES = ['drop-oldest', 'drop-newest', 'latest', 'block'] as const;

export const refusal = choice({
  Limit: [0, { limit, allowed: u64 }],
  Protocol: [1, { text }],
  Version: [2, { node: u16 }],
  Realm: [3, { text }],
  InvalidName: [4, { text }],
  Reserved: [5],
  Subscription: [6, { number: u32, text }],
  Denied: [7, { text }],
  Draining: [8],
  Idle: [9, { ms: u64 }],
  Closed: [10],
  Lease: [11, { number: u32, text }],
  Replaced: [12],
  Unavailable: [13, { text }],
});

/** Its last field, the address of the admin listener, is of no use to this client and stays unread. */
export const welcome = {
  version: u16,
  session: id64,
  node: peer,
  features: id64,
  publishWindow: u64,
  maxOpenAcks: u64,
  maxMessageBytes: u64,
  maxHeaderBytes: u64,
  keepAliveMs: u64,
  idleTimeoutMs: u64,
};

const login = { user: optional(text), secret: text };

const subscribe = {
  subscription: u32,
  pattern: text,
  group: optional(text),
  policy: named(POLICIES),
  buffer: u32,
  last: bool,
  window: u64,
};

const timing = choice({
  Ask: [0, { atMs: u64 }],
  Answer: [1, { atMs: u64 }],
  Expires: [2, { fromMs: u64, ttlMs: u32 }],
  ExpiresLate: [3, { fromMs: u64, ttlMs: u64 }],
});

export const BASIC_MESSAGES = {
  Hello: [0, { version: u16, role: named(['client']), realm: text, instance: id64, name: text, features: id64 }],
  Welcome: [1, welcome],
  Goodbye: [2, { reason: refusal }],
  Ping: [3, { nonce: id64 }],
  Pong: [4, { nonce: id64 }],
  Subscribe: [5, subscribe],
  Subscribed: [6, { subscription: u32 }],
  Unsubscribe: [7, { subscription: u32 }],
  Unsubscribed: [8, { subscription: u32, refusal: optional(refusal) }],
  PublishCredit: [9, { bytes: u64 }],
  DeliverCredit: [10, { subscription: u32, bytes: u64 }],
  DeliverAck: [11, { token: id64 }],
  PublishResult: [
    12,
    {
      firstSeq: id64,
      messages: u32,
      matched: u64,
      delivered: u64,
      dropped: u64,
      unknown: u64,
      duplicates: u32,
      refusal: optional(refusedRun),
    },
  ],
  Lagged: [13, { subscription: u32, missed: u64 }],
  WatchEnded: [27, { request: u32, refusal: optional(refusal) }],
  Unwatch: [28, { request: u32 }],
  Limit: [31, { limit, allowed: u64 }],
  Resume: [32, { ...subscribe, position: u64 }],
  PublishDenied: [35, { topic: text, reason: refusal }],
  SubscribeEvery: [38, { ...subscribe, position: optional(u64), everyMs: u32 }],
  Every: [39, { subscription: u32, everyMs: u32 }],
  LoginWanted: [40, { proof: text, certificate: optional(text) }],
  Login: [41, login],
  LoggedIn: [42, { id: peer }],
  TokenExpires: [43, { inMs: u64, refusal: optional(refusal) }],
  RenewToken: [44, login],
  Timing: [48, { timing }],
  Expired: [49, { token: id64, messages: u32 }],
  Unreachable: [56, { firstSeq: id64, nodes: u32 }],
  Storing: [59, { nonce: id64 }],
  Stored: [60, { nonce: id64 }],
  NotStored: [61, { topic: text, refusal: refusedRun }],
  Paused: [62, { patterns: list(text) }],
  PauseCredit: [63, { pattern: text, bytes: u64 }],
  Replaced: [64, { token: id64, messages: u32 }],
} as const;

export type Refusal = Value<typeof refusal>;

export interface Codec<T> {
  readonly writeControl: (out: Writer, message: T) => void;

  /** Returns `undefined` for a message of a later version, which a client must ignore. */
  readonly readControl: (body: Reader) => T | undefined;
}

export function codecOf<T>(layout: Layout<T>): Codec<T> {
  return {
    writeControl(out, message) {
      const start = beginFrame(out, CONTROL);
      layout.write(out, message);
      endFrame(out, start);
    },
    readControl(body) {
      try {
        return layout.read(body);
      } catch (error) {
        // eslint-disable-next-line no-restricted-syntax -- a codec and its layout are from one copy
        if (error instanceof UnknownVariant && error.layout === layout) return undefined;
        throw error;
      }
    },
  };
}
