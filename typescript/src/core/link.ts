import { messageOf, SinewError } from '../errors.js';
import type { WebSocketLike } from '../options.js';
import { type Reader, Writer } from '../wire/bytes.js';
import type { Codec, Control } from '../wire/control.js';
import { FrameSplitter } from '../wire/frames.js';
import { LinkClock } from './clock.js';

/** A batch of this size is sent without waiting for further frames. Twice this is the largest WebSocket message. */
const BATCH_BYTES = 64 << 10;

/** Two full data frames of a call fit into a buffer with their headers, so that neither leaves half of it unused. */
const BUFFER_BYTES = 129 << 10;

/** With this much unsent in the WebSocket, publishes and calls wait. */
const MAX_BUFFERED_BYTES = 1 << 20;

/** A batch is sent once it has not grown for this many microtasks. An `await` in a loop takes a few of them. */
const QUIET_TURNS = 8;

const RESOLVED = Promise.resolve();

export interface LinkHandler {
  frame(kind: number, body: Reader): void;

  /** All frames of a WebSocket message have been handled. */
  received?(bytes: number): void;

  /** The first frame of a batch is about to be written. */
  starting?(): void;
  ended(error: SinewError): void;
}

/**
 * Frames over one WebSocket. It batches what it sends in microtasks, which unlike timers also run promptly in a hidden
 * tab.
 */
export class Link {
  handler: LinkHandler | undefined;

  /** How many batches have been sent. A frame is unsent as long as this has not changed. */
  batches = 0;

  /** The node has announced that it shuts down, so new work waits for the next link. */
  isDraining = false;

  /** The program was frozen, and the node has not answered since. */
  isDoubted = false;

  /** The node is on this host, so frames and WebSocket messages may be large. */
  isFast = false;

  /** The largest window that the node allows a call, once it has said so. */
  maxWindow = 0;

  /** The open calls whose windows have been widened. */
  wideCalls = 0;

  readonly clock = new LinkClock((timing) => {
    this.send({ type: 'Timing', timing });
  });

  readonly frames = new FrameSplitter((kind, body) => {
    if (!this.#hasEnded) this.handler?.frame(kind, body);
  });

  readonly #socket: WebSocketLike;
  readonly #codec: Codec<Control>;
  readonly #out = new Writer(BUFFER_BYTES);
  readonly #beforeFlush = new Set<() => void>();
  #sent = 0;
  #buffered = 0;
  #quietTurns = -1;
  #lastLength = 0;
  #hasEnded = false;

  constructor(socket: WebSocketLike, codec: Codec<Control>) {
    this.#socket = socket;
    this.#codec = codec;

    // The package `ws` passes a part of what it has read, unless it has to copy that into an `ArrayBuffer`.
    if (socket.binaryType !== 'nodebuffer') socket.binaryType = 'arraybuffer';
    socket.addEventListener('message', (event) => {
      try {
        // A `Buffer` must not get any further, because its `slice` does not copy.
        const { data } = event as MessageEvent<ArrayBuffer | Uint8Array>;
        const chunk = ArrayBuffer.isView(data)
          ? new Uint8Array(data.buffer, data.byteOffset, data.length)
          : new Uint8Array(data);
        this.frames.push(chunk);
        if (!this.#hasEnded) this.handler?.received?.(chunk.length);
      } catch (cause) {
        this.end(new SinewError('connection', `cannot read what the node has sent: ${messageOf(cause)}`, { cause }));
      }
    });

    // A browser tells nothing about the cause, but the package `ws` does.
    const onEnd = (event: unknown): void => {
      const { message } = event as { message?: string };
      this.end(new SinewError('connection', message ? message : 'the connection has ended'));
    };
    socket.addEventListener('error', onEnd);
    socket.addEventListener('close', onEnd);
  }

  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** Whether the node has had no reason to close the link unnoticed. */
  get isTrusted(): boolean {
    if (this.#quietTurns < 0) this.handler?.starting?.();
    return !this.isDoubted;
  }

  /** Whether the network keeps up. No event tells when that changes. */
  get hasRoom(): boolean {
    if (this.#buffered >= MAX_BUFFERED_BYTES) this.#buffered = this.#socket.bufferedAmount;
    return this.#buffered < MAX_BUFFERED_BYTES;
  }

  /** The bytes that were passed to the WebSocket. */
  get sent(): number {
    return this.#sent;
  }

  /** The bytes that the WebSocket has passed to the network. */
  get transmitted(): number {
    return this.#sent - this.#socket.bufferedAmount;
  }

  /** The batch, for appending whole frames. */
  batch(): Writer {
    if (this.#out.length >= BATCH_BYTES) this.#transmit();
    this.#flushSoon();
    return this.#out;
  }

  send(message: Control): void {
    this.#codec.writeControl(this.batch(), message);
  }

  /** Runs `task` once, at the last moment at which its frames can join the batch. */
  beforeFlush(task: () => void): void {
    this.#beforeFlush.add(task);
    this.#flushSoon();
  }

  flush(): void {
    for (const task of this.#beforeFlush) {
      this.#beforeFlush.delete(task);
      if (!this.#hasEnded) task();
    }
    this.#transmit();
  }

  /** Discards the batch, and closes the WebSocket. */
  end(error: SinewError): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    if (this.#socket.terminate) this.#socket.terminate();
    else this.#socket.close();
    this.handler?.ended(error);
  }

  #flushSoon(): void {
    if (this.#quietTurns >= 0) return;
    this.#quietTurns = 0;
    void RESOLVED.then(this.#flushIfQuiet);
    this.handler?.starting?.();
  }

  readonly #flushIfQuiet = (): void => {
    const { length } = this.#out;
    this.#quietTurns = length === this.#lastLength ? this.#quietTurns + 1 : 0;
    this.#lastLength = length;

    if (this.#quietTurns < QUIET_TURNS) {
      void RESOLVED.then(this.#flushIfQuiet);
    } else {
      this.flush();
      this.#quietTurns = -1;
    }
  };

  #transmit(): void {
    const bytes = this.#out.take();
    if (bytes.length === 0 || this.#hasEnded) return;

    this.batches++;
    this.#sent += bytes.length;
    const longest = this.isFast ? bytes.length : 2 * BATCH_BYTES;
    for (let at = 0; at < bytes.length; at += longest) this.#socket.send(bytes.subarray(at, at + longest));
    this.#buffered = this.#socket.bufferedAmount;
  }
}
