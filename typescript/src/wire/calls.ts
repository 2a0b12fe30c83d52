// The frames of calls. See "Calls" in docs/reference/protocol.md.

import { type Id, Reader, type Writer } from './bytes.js';
import { beginFrame, CALL, endFrame } from './frames.js';

/** The most body bytes in one frame. */
export const MAX_CHUNK = 64 << 10;

/** The most body bytes of a data frame on a fast link. */
export const MAX_LARGE_CHUNK = 512 << 10;

/** The bytes of data frames that a caller may send before its first credit. */
export const INITIAL_WINDOW = 64 << 10;

export const MAX_CALL_HEADER_BYTES = 4 << 10;

/** The value of `answers` that asks for a stream without a deadline. */
export const ENDLESS = 0xffff;

// The flags of a request.
export const MORE = 1;
export const ITEMS_IN = 2;
export const ITEMS_OUT = 4;
export const IDEMPOTENT = 8;
export const HEDGE = 16;
export const FRESH = 32;
export const INSTANCE = 64;
export const MOVABLE = 128;

/** In the `strategy` of a request to a provider: the caller may not see the text of an unexpected failure. */
export const HIDES_FAILURES = 128;

// Also in `strategy`: the inquiries, which the client answers without a handler.
export const INQUIRY = 96;
export const DESCRIBE = 32;
export const SET_WEIGHT = 64;

/** The most bytes of a provider's version. */
export const MAX_VERSION = 128;

/** The key of the metadata that holds a provider's weight. */
export const WEIGHT = '$weight';
export const DEFAULT_WEIGHT = 100;

// The flags of a data or credit frame.
export const CALLER = 1;
export const END_ITEM = 2;
export const END = 4;
export const ACCEPTED = 8;
export const AGAIN = 16;

/** The bits above it are the mark of the item that ends with the frame. */
export const MARK_SHIFT = 5;

/** The strategies that a caller can name, in the order of their numbers. */
export const STRATEGIES = ['balanced', 'fastest', 'round-robin'] as const;

export * as Status from './status.js';

/** The code of the status `notSent` with which a provider declines a call. */
export const DECLINED = 3;

/** The application error for an argument that the handler cannot read. */
export const BAD_ARGUMENT = 400;

export interface RequestFrame {
  readonly type: 'Request';
  readonly flags: number;
  readonly strategy: number;
  readonly priority: number;
  readonly call: Id;
  readonly target: Id;
  readonly caller: Uint8Array;
  readonly deadlineMs: number;
  readonly window: number;
  readonly answers: number;
  readonly name: Uint8Array;
  readonly key: Uint8Array;
  readonly headers: Uint8Array;
  readonly body: Uint8Array;
}

/** How a call has ended, as far as a reply and a gathered answer have that in common. */
export interface Outcome {
  readonly status: number;
  readonly code: number;
  readonly body: Uint8Array;
}

export interface ReplyFrame extends Outcome {
  readonly type: 'Reply';
  readonly call: Id;
  readonly load: number;
  readonly retryAfterMs: number;
  readonly health: number;

  /** Only a node names the provider, and only if it knows one. */
  readonly answeredBy?: Uint8Array | undefined;
  readonly headers: Uint8Array;
}

/** The frames that both sides of a call write, and a caller's request. */
export type CallerFrame =
  | RequestFrame
  | { readonly type: 'Data'; readonly flags: number; readonly call: Id; readonly body: Uint8Array }
  | { readonly type: 'Credit'; readonly flags: number; readonly call: Id; readonly bytes: number }
  | { readonly type: 'Cancel'; readonly call: Id };

export type CallFrame =
  CallerFrame | ReplyFrame | { readonly type: 'Answering'; readonly call: Id; readonly answeredBy: Uint8Array };

export function writeCallFrame(out: Writer, frame: CallerFrame | ReplyFrame): void {
  if (frame.type !== 'Reply') {
    writeCallerFrame(out, frame);
    return;
  }

  const start = beginFrame(out, CALL);
  out.u8(2).u8(frame.status).u16(frame.code).u64(frame.call).u32(frame.load).u32(frame.retryAfterMs);
  out.u16(frame.health).u16(frame.headers.length).bytes(frame.headers).bytes(frame.body);
  endFrame(out, start);
}

/** Writes any frame but a reply. A page that serves nothing loads only this part. */
export function writeCallerFrame(out: Writer, frame: CallerFrame): void {
  const start = beginFrame(out, CALL);
  switch (frame.type) {
    case 'Request':
      out.u8(1).u8(frame.flags).u8(frame.strategy).u8(frame.priority).u64(frame.call).u64(frame.target);
      out.bytes(frame.caller).u32(frame.deadlineMs).u32(frame.window).u16(frame.answers);
      out.u16(frame.name.length).u16(frame.key.length).u16(frame.headers.length);
      out.bytes(frame.name).bytes(frame.key).bytes(frame.headers).bytes(frame.body);
      break;
    case 'Data':
      out.u8(3).u8(frame.flags).u16(0).u64(frame.call).bytes(frame.body);
      break;
    case 'Credit':
      out.u8(4).u8(frame.flags).u16(0).u64(frame.call).u32(frame.bytes);
      break;
    case 'Cancel':
      out.u32(5).u64(frame.call);
  }
  endFrame(out, start);
}

/** Tells the node how many handlers of ended calls are still running, and so occupy slots of a procedure. */
export function writeHeld(out: Writer, lease: number, slots: number): void {
  const start = beginFrame(out, CALL);
  out.u8(6).u8(7).u16(0).u64(lease).u32(slots).u32(0);
  endFrame(out, start);
}

export function readCallFrame(from: Reader): CallFrame {
  return from.buffer[from.at] === 1 ? readRequest(from) : readCallerFrame(from);
}

/** Reads any frame but a request. A page that serves nothing loads only this part. */
export function readCallerFrame(from: Reader): CallFrame {
  const kind = from.u8();
  const flags = from.u8();
  const detail = from.u16();
  const call = from.u64();
  switch (kind) {
    case 2: {
      const load = from.u32();
      const retryAfterMs = from.u32();
      const health = from.u8();
      const answeredByLength = from.u8();
      const headersLength = from.u16();
      return {
        type: 'Reply',
        status: flags,
        code: detail,
        call,
        load,
        retryAfterMs,
        health,
        answeredBy: from.bytes(answeredByLength),
        headers: from.bytes(headersLength),
        body: from.bytes(),
      };
    }
    case 3:
      return { type: 'Data', flags, call, body: from.bytes() };
    case 4:
      return { type: 'Credit', flags, call, bytes: from.u32() };
    case 5:
      return { type: 'Cancel', call };
    case 7:
      return { type: 'Answering', call, answeredBy: from.bytes() };
    default:
      throw new RangeError(`a call frame has the unknown kind ${kind}`);
  }
}

function readRequest(from: Reader): RequestFrame {
  from.skip(1);
  const flags = from.u8();
  const routing = from.u16();
  const call = from.u64();
  const target = from.u64();
  const caller = from.bytes(32);
  const deadlineMs = from.u32();
  const window = from.u32();
  const answers = from.u16();
  const nameLength = from.u16();
  const keyLength = from.u16();
  const headersLength = from.u16();
  return {
    type: 'Request',
    flags,
    strategy: routing & 0xff,
    priority: routing >>> 8,
    call,
    target,
    caller,
    deadlineMs,
    window,
    answers,
    name: from.bytes(nameLength),
    key: from.bytes(keyLength),
    headers: from.bytes(headersLength),
    body: from.bytes(),
  };
}

/** Reads one provider's answer to a call with the strategy `all`. */
export function readGathered(item: Uint8Array): Outcome & { node: Uint8Array; provider: Uint8Array; instance?: Id } {
  const from = new Reader(item);
  const head = { node: from.bytes(32), provider: from.bytes(32), status: from.u8() };
  const hasInstance = from.u8() === 1;
  return { ...head, code: from.u16(), ...(hasInstance && { instance: from.u64() }), body: from.bytes() };
}
