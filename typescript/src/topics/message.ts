import { ARRAYS, MAGIC } from '../encode.js';
import { Envelope } from '../payload.js';
import { exact, Reader, textAt } from '../wire/bytes.js';
import { peerId } from '../wire/peer.js';
import { type DeliveredRun, entryEnd, payloadStart, publisherOf, readEntry, readHeaders } from '../wire/runs.js';
import { RETAINED } from '../wire/runs.js';

/** What live and stored messages have in common. Nothing is decoded before it is asked for. */
export abstract class BaseMessage extends Envelope {
  readonly #bytes: Uint8Array<ArrayBuffer>;
  readonly #at: number;
  #payload: Uint8Array<ArrayBuffer> | undefined;

  /** @internal */
  constructor(
    /** The topic on which the message was published. */
    readonly topic: string,
    bytes: Uint8Array<ArrayBuffer>,
    at: number,
  ) {
    super();
    this.#bytes = bytes;
    this.#at = at;
  }

  /** Tells a message from the other items of `events()`. */
  get type(): 'message' {
    return 'message';
  }

  /** @internal */
  protected get received(): Uint8Array<ArrayBuffer> {
    const bytes = this.#bytes;
    return (this.#payload ??= bytes.subarray(payloadStart(bytes, this.#at), entryEnd(bytes, this.#at)));
  }

  override get text(): string {
    const start = payloadStart(this.#bytes, this.#at);
    return this.#bytes[start] === MAGIC ? super.text : textAt(this.#bytes, start, entryEnd(this.#bytes, this.#at));
  }

  /** @internal */
  protected get receivedHeaders(): [string, Uint8Array][] {
    return readHeaders(readEntry(new Reader(this.#bytes, this.#at)).headers.slice());
  }

  /** @internal What `console.log` shows in Node.js, which leaves getters out. */
  [Symbol.for('nodejs.util.inspect.custom')](): object {
    // Arrays may have no JSON, and logging must not fail.
    return Object.assign(this.mark === ARRAYS ? {} : { text: this.text }, this);
  }

  /** The id that the publisher has given the message, as text. */
  get id(): string | undefined {
    const { id } = readEntry(new Reader(this.#bytes, this.#at));
    return id.length > 0 ? textAt(id) : undefined;
  }
}

/** A message of a subscription. It shares a buffer with the messages of its batch, so to keep it, copy its `payload`. */
export class Message extends BaseMessage {
  readonly #run: DeliveredRun;
  readonly #index: number;

  /** @internal */
  constructor(run: DeliveredRun, at: number, index: number) {
    super(run.topic, run.bytes, at);
    this.#run = run;
    this.#index = index;
  }

  /** The id of the client that has published the message. */
  get publisher(): string {
    return peerId(publisherOf(this.#run));
  }

  /**
   * The message's number among those of its publisher.
   *
   * @throws RangeError if it is above 2^53.
   */
  get seq(): number {
    return exact(this.#run.firstSeq) + this.#index;
  }

  /** Whether it is a retained value from before the subscription, and not a new message. */
  get retained(): boolean {
    return (this.#run.flags & RETAINED) !== 0;
  }
}
