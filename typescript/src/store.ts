/**
 * Stored data: streams, key-value buckets, work queues and transactions.
 *
 * @packageDocumentation
 */

export { type Bucket, bucket } from './store/bucket.js';
export { GiveUp, type Job, type JobHandler, Retry } from './store/job.js';
export { type LastMessages, type LastOptions, readLast } from './store/last.js';
export type { Entry, StoredMessage } from './store/message.js';
export { type Queue, queue } from './store/queue.js';
export type { Reader } from './store/reader.js';
export {
  type ConsumeOptions,
  type Filtered,
  outcome,
  publishDurable,
  read,
  type Stream,
  stream,
} from './store/stream.js';
export { type Transaction, transaction } from './store/transaction.js';
export type * from './store/types.js';
export type { Snapshot, View } from './store/view.js';
