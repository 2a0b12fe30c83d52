// The framing of a connection: `length u32 | kind u8 | body`.

import { EMPTY, Reader, u32At, type Writer } from './bytes.js';

export const CONTROL = 1;
export const PUBLISH = 2;
export const DELIVER = 3;
export const CALL = 6;
export const STREAM = 7;

export const FRAME_HEADER_BYTES = 5;

/** The largest payload that a node can deliver, with room for its headers. */
const MAX_BODY_BYTES = (64 << 20) + (128 << 10);

/** Starts a frame, and returns the offset to pass to `endFrame`. */
export function beginFrame(out: Writer, kind: number): number {
  const start = out.length;
  out.u32(0).u8(kind);
  return start;
}

export function endFrame(out: Writer, start: number): void {
  out.setU32(start, out.length - start - FRAME_HEADER_BYTES);
}

/** Finds the frames in the messages of a WebSocket, which may end anywhere. It copies only frames that are split. */
export class FrameSplitter {
  readonly #header = new Uint8Array(FRAME_HEADER_BYTES);
  #body = EMPTY;
  #isInBody = false;
  #filled = 0;
  readonly #onFrame: (kind: number, body: Reader) => void;

  constructor(onFrame: (kind: number, body: Reader) => void) {
    this.#onFrame = onFrame;
  }

  /** The start of the body of a stream frame whose rest has yet to arrive. */
  get arriving(): Uint8Array | undefined {
    return this.#isInBody && this.#header[4] === STREAM ? this.#body.subarray(0, this.#filled) : undefined;
  }

  push(chunk: Uint8Array): void {
    let at = 0;
    while (at < chunk.length) {
      const start = at + FRAME_HEADER_BYTES;
      const end = start + u32At(chunk, at);
      if (this.#filled === 0 && !this.#isInBody && end <= chunk.length) {
        this.#onFrame(chunk[start - 1] ?? 0, new Reader(chunk, start, end));
        at = end;
      } else {
        at += this.#collect(chunk.subarray(at));
      }
    }
  }

  /** Adds to the header or the body of a split frame, and returns how many bytes that took. */
  #collect(bytes: Uint8Array): number {
    const target = this.#isInBody ? this.#body : this.#header;
    const part = bytes.subarray(0, target.length - this.#filled);
    target.set(part, this.#filled);
    this.#filled += part.length;

    if (!this.#isInBody && this.#filled === FRAME_HEADER_BYTES) {
      const length = u32At(this.#header, 0);
      if (length > MAX_BODY_BYTES) throw new RangeError(`a frame has ${length} bytes`);
      this.#body = new Uint8Array(length);
      this.#isInBody = true;
      this.#filled = 0;
    }

    if (this.#isInBody && this.#filled === this.#body.length) {
      const body = new Reader(this.#body);
      this.#body = EMPTY;
      this.#isInBody = false;
      this.#filled = 0;
      this.#onFrame(this.#header[4] ?? 0, body);
    }
    return part.length;
  }
}
