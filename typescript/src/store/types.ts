import type { Abortable, Lifetime } from '../core/feed.js';
import type { HeadersInit } from '../payload.js';
import type { MessageOptions } from '../topics/types.js';

/** A message that a majority of the replicas has on disk. */
export interface Stored {
  /** Its number in its stream. */
  readonly seq: number;

  /** Whether a message with its id was stored before. `seq` is then the number of that message. */
  readonly duplicate: boolean;

  /** How many replicas the store has, and on how many disks the message is at least. */
  readonly replicas: number;
  readonly disks: number;
}

/** The options of a durable message. */
export interface DurableOptions extends MessageOptions {
  /** Fails with `'wrong-revision'` unless the last message on the topic has this number. With 0, there must be none. */
  readonly ifLast?: number | undefined;

  /** The same for the last number of the whole stream. */
  readonly ifStreamLast?: number | undefined;
}

/** The options of a change of a key. */
export interface PutOptions {
  /** Fails with `'wrong-revision'` unless the key has this revision. With 0, the key must have no value. */
  readonly ifRevision?: number | undefined;

  /** Deletes the key after this many milliseconds. */
  readonly ttl?: number | undefined;
}

/** The options of a new job. */
export interface PushOptions {
  /** It is written like a topic. The jobs of one key run one after another. */
  readonly key?: string | undefined;

  /** Workers get the job only after this many milliseconds. */
  readonly delay?: number | undefined;

  /** A second job with this id is not stored, within the queue's `dedup` time. */
  readonly id?: string | Uint8Array | undefined;
  readonly headers?: HeadersInit | undefined;
}

/** The settings of a new stream, bucket or queue. By default, and with `Infinity`, there is no limit. */
export interface StreamOptions extends Abortable {
  /** The patterns to store. This is only for streams. Default: `NAME.>`. */
  readonly topics?: string | readonly string[] | undefined;

  /** Messages are removed after this many milliseconds. */
  readonly keep?: number | undefined;
  readonly keepCount?: number | undefined;
  readonly keepBytes?: number | undefined;

  /** The messages to keep for each topic. In a bucket it is the length of a key's history, by default 1. */
  readonly keepLast?: number | undefined;

  /** What happens at `keepCount` or `keepBytes`. By default, a stream drops and a bucket or queue refuses. */
  readonly full?: 'drop-oldest' | 'refuse' | undefined;

  /** How long the ids of messages are remembered. Default: 2 minutes. */
  readonly dedup?: number | undefined;

  /** Adds replicas to the store until it has this many. They join in the background: see {@link Stored.replicas}. */
  readonly replicas?: 1 | 3 | 5 | undefined;
}

/** The settings and the size of a stream, bucket or queue. */
export interface StreamInfo {
  readonly name: string;
  readonly kind: 'stream' | 'bucket' | 'queue' | 'unknown';
  readonly topics: readonly string[];
  readonly messages: number;
  readonly bytes: number;
  readonly firstSeq: number;
  readonly lastSeq: number;

  /** No leader has confirmed it, so it may be out of date. */
  readonly isStale: boolean;
}

/** The options of a reader. */
export interface ReadOptions extends Lifetime {
  /**
   * Where to start: at the oldest message (the default), with the last message of each topic, with the next new
   * message, at a sequence number, at a time, or after a saved `position`.
   */
  readonly from?: 'first' | 'last' | 'new' | number | Date | (string & {}) | null | undefined;

  /** With `false`, the loop ends after the stored messages instead of waiting for new ones. */
  readonly follow?: boolean | undefined;

  /** A read that ends needs the store's leader, unless this accepts data that may be out of date. */
  readonly stale?: boolean | undefined;
}

/** The reader has yielded what was stored when it began. */
export interface CaughtUp {
  readonly type: 'caught-up';
}

/** The store's leader cannot be reached, so there may be messages that the reader does not get yet. */
export interface Stale {
  readonly type: 'stale';
}

/** The options of a worker. Aborting its signal stops it, after its running jobs have ended. */
export interface RunOptions extends Lifetime {
  /** How many jobs run at once, from 1 to 1,000. Default: 1. */
  readonly concurrency?: number | undefined;

  /**
   * The most jobs that this worker fetches at once, unless more can start at once. It fetches in advance only while its
   * jobs are quick, and those that have not started after 250 ms go back. From 1 to 4,096. Default: 500.
   */
  readonly prefetch?: number | undefined;

  /** Fails an attempt after this many milliseconds, and aborts its signal. By default there is no limit. */
  readonly timeLimit?: number | undefined;

  /** The pauses after a job's first, second and later failures. The last repeats. Default: 0, 1, 5, 30 and 120 s. */
  readonly backoff?: number | readonly number[] | undefined;

  /** Stops after this many attempts. */
  readonly maxJobs?: number | undefined;

  /** How long any worker may be silent about a job before it is delivered again. Default: 30 s. */
  readonly ackWait?: number | undefined;

  /** After this many failures a job becomes a dead letter. It applies to all workers. Default: 20. */
  readonly maxDeliveries?: number | undefined;

  /** All workers together get one job at a time for each key, topic, or these tokens of the topic, counted from 1. */
  readonly orderBy?: 'key' | 'topic' | 'none' | readonly number[] | undefined;
}
