import type { Abortable, Lifetime } from '../core/feed.js';
import type { HeadersInit } from '../payload.js';

/** The options of every message. */
export interface MessageOptions {
  /** Up to 32 KiB of headers. */
  readonly headers?: HeadersInit | undefined;

  /**
   * A second message with this id on the same topic is suppressed for two minutes. The id of a durable message holds
   * for its whole stream, within the stream's `dedup` time. An id has at most 255 bytes.
   */
  readonly id?: string | Uint8Array | undefined;

  /** Drops the message if it waits on its way, or is stored, for longer than this many milliseconds. */
  readonly ttl?: number | undefined;
}

/** The options of `publish`. */
export interface PublishOptions extends MessageOptions, Abortable {
  /** From 0 to 255. On a full link between nodes, those above the default of 128 go first, and those below last. */
  readonly priority?: number | undefined;

  /** Keeps the message as the topic's value. The payload `undefined` deletes it, and `''` is refused. */
  readonly retain?: boolean | undefined;

  /** Fails with `'not-found'` if the topic has no subscriber. */
  readonly requireSubscribers?: boolean | undefined;
}

/** The option of an operation with a time limit. */
export interface Timed extends Abortable {
  /** In milliseconds. */
  readonly timeout?: number | undefined;
}

/** What became of a message, in numbers of subscribers. */
export interface Report {
  readonly matched: number;
  readonly delivered: number;
  readonly dropped: number;

  /** The time was over, or a subscriber's connection broke. The message may still arrive. */
  readonly unknown: number;

  /** 1 if the message was suppressed because of its id. */
  readonly duplicates: number;

  /** The nodes that cannot be reached, and had a matching subscriber, which `complete` leaves out. Absent if there are none. */
  readonly unreachable?: number;

  /** Whether all expected deliveries have succeeded. It is also true without subscribers. */
  readonly complete: boolean;
}

/** The options of `subscribe`. */
export interface SubscribeOptions extends Lifetime {
  /** A queue group: each message goes to one of its members. */
  readonly group?: string | undefined;

  /** What the node does when the subscription's queue is full. Default: `'drop-oldest'`. */
  readonly policy?: 'drop-oldest' | 'drop-newest' | 'latest' | 'block' | undefined;

  /**
   * At most one message per topic in this many milliseconds, from 10 to 300,000. The default, 0, is every message, and
   * `Infinity` is a pause.
   */
  readonly every?: number | undefined;

  /** Begins with the retained values, after each reconnect too. */
  readonly lastValues?: boolean | undefined;

  /** The most messages that the node queues. Default: the node's limit. */
  readonly buffer?: number | undefined;

  /** The most bytes in transit or unread in this program, up to 8 MiB. Default: 1 MiB. `'latest'` holds eight times that. */
  readonly window?: number | undefined;
}

/** Messages are missing here: the reader was too slow, or retention has removed them. */
export interface Lagged {
  readonly type: 'lagged';
  readonly missed: number;
}

/**
 * A subscription may have missed an unknown number of messages here, while it or a node was cut off. For a reader of
 * stored messages, it ends the state `'stale'`, and nothing is missing.
 */
export interface Resumed {
  readonly type: 'resumed';
}

/** The usual intervals of a user interface, for `every`. */
export const Attention = {
  /** For an element that is hovered, focused or pinned. */
  high: 100,

  /** For an element that is in view. */
  medium: 500,

  /** For an element that is out of view. */
  low: 2000,

  /** For a hidden page: a pause. */
  none: Infinity,
} as const;
