// Runs of messages, their entries and their headers. These are written by hand, because every message passes here.

import { detached, type Id, Reader, u32At, type Writer } from './bytes.js';
import { beginFrame, endFrame, FRAME_HEADER_BYTES, PUBLISH } from './frames.js';

export const ACKED = 1;
export const REPORT = 2;
export const RETAIN = 4;
export const REQUIRE_SUBSCRIBERS = 8;
export const LOW = 32;
export const HIGH = 64;

/** The flag of a delivered run that holds a retained value. */
export const RETAINED = 2;

export const ENTRY_HEADER_BYTES = 8;

/** One message, with its headers encoded. */
export interface Entry {
  /** The mark of a payload that is about to be sent. Its header is the last one. */
  readonly mark?: number;
  readonly id: Uint8Array;
  readonly headers: Uint8Array;
  readonly payload: Uint8Array;
}

export interface PublishHeader {
  readonly flags: number;
  readonly topic: Uint8Array;
  readonly firstSeq: Id;
  readonly ttlMs: number;
  readonly deadlineMs: number;
}

export interface DeliveredRun {
  readonly flags: number;
  readonly topic: string;
  readonly messages: number;
  readonly firstSeq: Id;
  readonly subscription: number;
  readonly ack: Id;

  /** The publisher's instance and key, the topic, and from `start` on the entries. */
  readonly bytes: Uint8Array<ArrayBuffer>;
  readonly start: number;
}

export function entrySize({ id, headers, payload }: Entry): number {
  return ENTRY_HEADER_BYTES + id.length + headers.length + payload.length;
}

export function writeEntry(out: Writer, { id, headers, payload }: Entry): void {
  out.u32(payload.length).u32(headers.length | (id.length << 16));
  out.bytes(id).bytes(headers).bytes(payload);
}

export function readEntry(from: Reader): Entry {
  const payloadLength = from.u32();
  const headersLength = from.u16();
  const idLength = from.u16() & 0xff;
  return { id: from.bytes(idLength), headers: from.bytes(headersLength), payload: from.bytes(payloadLength) };
}

/** The offset of the payload of the entry that starts at `at`. */
export function payloadStart(bytes: Uint8Array, at: number): number {
  const lengths = u32At(bytes, at + 4);
  return at + ENTRY_HEADER_BYTES + (lengths & 0xffff) + ((lengths >>> 16) & 0xff);
}

/** The offset after the entry that starts at `at`. */
export function entryEnd(bytes: Uint8Array, at: number): number {
  return payloadStart(bytes, at) + u32At(bytes, at);
}

/** Starts a published run, and returns the offset to pass to `endRun`. */
export function beginRun(out: Writer, { flags, topic, firstSeq, ttlMs, deadlineMs }: PublishHeader): number {
  const start = beginFrame(out, PUBLISH);
  out.u16(flags).u16(topic.length).u32(0).u64(firstSeq).u32(ttlMs).u32(deadlineMs).u32(0).bytes(topic);
  return start;
}

/** Sets the size of the run at the end of `out`. It may be called again after further entries. */
export function endRun(out: Writer, start: number, messages: number, entryBytes: number): void {
  out.setU32(start + FRAME_HEADER_BYTES + 4, messages);
  out.setU32(start + FRAME_HEADER_BYTES + 24, entryBytes);
  endFrame(out, start);
}

export function readDeliveredRun(from: Reader): DeliveredRun {
  const flags = from.u16();
  const topicLength = from.u16();
  const messages = from.u32();
  const firstSeq = from.u64();
  const subscription = from.u32();
  from.skip(4);
  const ack = from.u64();

  // A run may wait long for a slow application, and must not keep the other frames of its buffer alive.
  const bytes = detached(from.bytes());
  const rest = new Reader(bytes, 40);
  const topic = rest.text(topicLength);

  let end = rest.at;
  for (let left = messages; left > 0 && end <= bytes.length; left--) end = entryEnd(bytes, end);
  if (messages === 0 || end !== bytes.length) throw new RangeError('a run does not hold as many messages as it says');

  return { flags, topic, messages, firstSeq, subscription, ack, bytes, start: rest.at };
}

export function publisherOf(run: DeliveredRun): Uint8Array {
  return run.bytes.subarray(8, 40);
}

export function writeHeader(out: Writer, key: Uint8Array, value: Uint8Array): void {
  out.u8(key.length).u16(value.length).bytes(key).bytes(value);
}

export function readHeaders(block: Uint8Array): [string, Uint8Array][] {
  const from = new Reader(block);
  const headers: [string, Uint8Array][] = [];
  while (from.left > 0) {
    const keyLength = from.u8();
    const valueLength = from.u16();
    headers.push([from.text(keyLength), from.bytes(valueLength)]);
  }
  return headers;
}
