// Encodes messages, keys and jobs for storing, and turns the store's answers into results.

import { checkNumber, checkOptions, checkTopic } from '../check.js';
import { attach, attached } from '../copies.js';
import { onAbort } from '../core/abort.js';
import type { Welcome } from '../core/dial.js';
import { ARRAYS } from '../encode.js';
import { cancelled, type Executed, hasCode, invalid, SinewError } from '../errors.js';
import { checkSize, encode, encodeEntry, entryForNode, toRecord } from '../payload.js';
import { checkEntry } from '../topics/publisher.js';
import { traced } from '../trace.js';
import { textAt, Writer } from '../wire/bytes.js';
import { type Entry, entrySize, writeEntry } from '../wire/runs.js';
import type { Operation, Part, Response } from '../wire/streams.js';
import { expect, rejected } from './errors.js';
import { headBytes, MAX_HEAD_BYTES, type Session } from './session.js';
import type { DurableOptions, PushOptions, PutOptions, Stored } from './types.js';
import type { Write } from './writes.js';

export const MAX_STORED_PAYLOAD = 16 << 20;

/** Consecutive plain messages on one topic share a write of up to this size. */
const RUN_BYTES = 64 << 10;

const CONDITION_HEADERS = {
  'nats-expected-last-subject-sequence': 'ifLast',
  'nats-expected-last-sequence': 'ifStreamLast',
} as const;

/** A message, key or job. Its bytes are a copy, so the application may reuse its buffer. */
export interface Draft extends Part {
  readonly entry: Entry;
  readonly bytes: Uint8Array;
}

const scratch = new Writer();

function checkSeq(option: string, value: number | undefined): number | undefined {
  return value === undefined ? undefined : checkNumber(option, value, 0, Number.MAX_SAFE_INTEGER);
}

function draft(
  topic: string,
  entry: Entry,
  ttl: number | undefined,
  more: Partial<Part['append']>,
  put?: Part['put'],
): Draft {
  checkTopic(topic);
  checkSize('the payload', entry.payload.length, MAX_STORED_PAYLOAD);
  const ttlMs = ttl === undefined ? 0 : checkNumber('ttl', ttl, 1, Number.MAX_SAFE_INTEGER);
  const append = {
    topic,
    messages: 1,
    anyId: entry.id.length > 0,
    ifRevision: undefined,
    ttlMs,
    delayMs: 0,
    delete: false,
    ...more,
  };
  return { append, put, entry, bytes: bytesOf(entry) };
}

function bytesOf(entry: Entry): Uint8Array {
  const out = entrySize(entry) > RUN_BYTES / 16 ? new Writer(entrySize(entry)) : scratch;
  writeEntry(out, entry);
  return out.take();
}

/** The bytes of a draft as this node takes them. It throws if the node would close the connection on them. */
export function bytesForNode({ entry, bytes }: Draft, welcome: Welcome): Uint8Array {
  const sent = entryForNode(entry, welcome);
  checkEntry(sent, welcome);
  if (sent === entry) return bytes;

  checkSize('the payload', sent.payload.length, MAX_STORED_PAYLOAD);
  return bytesOf(sent);
}

/** The conditions of a message, from its options and from the headers in which JetStream states them. */
function conditionsOf(topic: string, options: DurableOptions): Part['put'] {
  const given = {
    ifLast: checkSeq('ifLast', options.ifLast),
    ifStreamLast: checkSeq('ifStreamLast', options.ifStreamLast),
  };

  for (const [key, value] of Object.entries(toRecord(options.headers) ?? {})) {
    if (!/^nats-expected-/i.test(key) || value.length === 0) continue;

    const option = (CONDITION_HEADERS as Partial<Record<string, keyof typeof given>>)[key.toLowerCase()];
    if (!option) throw invalid(`the header ${key} is a condition that cannot be checked here`);

    const seq = checkSeq(key, Number(textAt(encode(value))));
    if ((given[option] ??= seq) !== seq) throw invalid(`the header ${key} contradicts another condition`);
  }

  const { ifLast, ifStreamLast } = given;
  if (ifLast === undefined && ifStreamLast === undefined) return undefined;
  return {
    ifLast: ifStreamLast,
    ifLastOn: ifLast === undefined ? undefined : [topic, ifLast],
    rollup: undefined,
    original: undefined,
  };
}

export function messageDraft(topic: string, payload: unknown, options: DurableOptions): Draft {
  checkOptions(options, ['headers', 'id', 'ttl', 'ifLast', 'ifStreamLast']);
  const entry = encodeEntry(payload, traced(options.headers), options.id);
  return draft(topic, entry, options.ttl, {}, conditionsOf(topic, options));
}

export function keyTopic(bucket: string, key: string): string {
  if (typeof key !== 'string') throw invalid(`a key is a string, not ${typeof key}`);
  return `$kv.${bucket}.${key}`;
}

export function keyDraft(bucket: string, key: string, value: unknown, options: PutOptions, isDelete = false): Draft {
  checkOptions(options, isDelete ? ['ifRevision'] : ['ifRevision', 'ttl']);
  const ifRevision = checkSeq('ifRevision', options.ifRevision);
  return draft(keyTopic(bucket, key), encodeEntry(value), options.ttl, {
    ifRevision,
    delete: isDelete,
  });
}

export function jobDraft(queue: string, payload: unknown, options: PushOptions): Draft {
  checkOptions(options, ['key', 'delay', 'id', 'headers']);
  const { key, delay, id, headers } = options;
  const topic = `$queue.${queue}.5${key === undefined ? '' : `.${key}`}`;
  const entry = encodeEntry(payload, traced(headers), id);
  return draft(topic, entry, undefined, { delayMs: checkSeq('delay', delay) ?? 0 }, conditionsOf(topic, { headers }));
}

export function storedAs(seq: number, voters: number, duplicate = false): Stored {
  return { seq, duplicate, replicas: voters, disks: Math.floor(voters / 2) + 1 };
}

/** Stores one message after all earlier writes. */
export async function store<T>(
  session: Session,
  message: Draft,
  signal: AbortSignal | undefined,
  convert: (stored: Stored) => T,
): Promise<T> {
  const { writes, connection } = session;
  const { append, put, entry, bytes } = message;
  const hasArrays = entry.mark === ARRAYS;
  const isPlain =
    !hasArrays &&
    !put &&
    !append.anyId &&
    !append.delete &&
    append.ifRevision === undefined &&
    append.ttlMs + append.delayMs === 0;
  const check = (welcome: Welcome): Uint8Array[] | undefined => {
    const sent = bytesForNode(message, welcome);
    return hasArrays ? [sent] : undefined;
  };

  let position = 0;
  const write = await enqueue(session, signal, () => {
    // Each message of a run is checked alone, so that one which is too large does not fail the others.
    const { welcome } = connection;
    if (welcome) check(welcome);

    let last = isPlain && welcome ? writes.growing : undefined;
    const run = last?.operation;
    if (last && run?.type === 'Append' && run.topic === append.topic && last.bytes + bytes.length <= RUN_BYTES) {
      position = run.messages;
      last.operation = { ...run, messages: position + 1 };
    } else if (writes.hasRoom) {
      last = writes.push(
        put ? { type: 'Put', ...append, ...put } : { type: 'Append', ...append },
        isPlain && !!welcome,
        check,
      );
    } else {
      return undefined;
    }
    writes.attach(last, bytes);
    return last;
  });

  return resultOf(write, signal, (response) => {
    const { firstSeq, messages, duplicate, voters } = expect('Appended', response);
    if (position >= messages) throw rejected({ type: 'Full', text: `the stream of ${append.topic}` });
    return convert(storedAs(firstSeq + position, voters, duplicate));
  });
}

/** Executes a write that has no message. */
export async function execute(session: Session, operation: Operation, signal: AbortSignal | undefined): Promise<void> {
  checkSize('the request with its names and patterns', operationBytes(operation), MAX_HEAD_BYTES);
  const write = await enqueue(session, signal, () =>
    session.writes.hasRoom ? session.writes.push(operation) : undefined,
  );
  await abortable(write.timely.promise, signal, 'maybe');
}

export function operationBytes(operation: Operation): number {
  return headBytes({ type: 'Write', number: 0, previous: 0, oldest: 0, operation });
}

/** Repeats `add` until there is room for its write, after all earlier callers. */
export function enqueue(
  session: Session,
  signal: AbortSignal | undefined,
  add: () => Write | undefined,
): Promise<Write> {
  return session.turn.wait(add, session.within(signal));
}

/** Waits for a write. If its outcome is unknown by then, the error leads to the later result. */
export async function resultOf<T>(
  write: Write,
  signal: AbortSignal | undefined,
  convert: (response: Response) => T,
): Promise<T> {
  try {
    return convert(await abortable(write.timely.promise, signal, 'maybe'));
  } catch (error) {
    if (!hasCode(error, 'unknown-outcome', 'cancelled')) throw error;

    // The messages of a run share one error, but each has a result of its own.
    const own = new SinewError(error.code, error.message, { executed: 'maybe', cause: error.cause });
    throw attach(own, 'outcome', () => write.final.promise.then(convert));
  }
}

export function lateResultOf(error: unknown): Promise<unknown> {
  const lateResult = attached(error, 'outcome') as (() => Promise<unknown>) | undefined;
  return lateResult?.() ?? Promise.reject(error);
}

export function abortable<T>(promise: Promise<T>, signal: AbortSignal | undefined, executed: Executed): Promise<T> {
  return new Promise((resolve, reject) => {
    const cancel = (): void => {
      reject(cancelled(signal, executed));
    };
    if (signal?.aborted) cancel();
    void promise.then(resolve, reject).finally(onAbort(signal, cancel));
  });
}
