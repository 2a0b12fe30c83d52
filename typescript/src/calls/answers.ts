import { nothing, onAbort } from '../core/abort.js';
import { Feed } from '../core/feed.js';
import { cancelled } from '../errors.js';
import { Body } from '../payload.js';
import { detached, EMPTY } from '../wire/bytes.js';
import { readGathered, Status } from '../wire/calls.js';
import { peerId } from '../wire/peer.js';
import type { Caller } from './caller.js';
import type { Input } from './input.js';
import type { Outgoing } from './outgoing.js';
import { asItem, type Item } from './pipe.js';
import { type AnsweredBy, readAnsweredBy, Result } from './result.js';
import { failure, type Spec } from './spec.js';
import type { Answer } from './types.js';

type Convert<T> = (item: Item, answeredBy: Uint8Array | undefined) => T;

/**
 * The answers of a streaming call. The loop ends normally only if the stream is complete, and leaving the loop cancels
 * the call. The provider waits while unread answers fill the window.
 */
export class Answers<T = Result> extends Feed<T> {
  readonly #stop = new AbortController();
  readonly #signal: AbortSignal | undefined;
  readonly #convert: Convert<T>;
  #stopListening = nothing;
  #pipe: Outgoing | undefined;
  #last: Item | undefined;

  /** @internal */
  constructor(caller: Caller, spec: Spec, input: Input | undefined, convert: Convert<T>) {
    super();
    const { signal } = spec;
    const abort = (): void => {
      this.#stop.abort(signal?.reason);
    };
    this.#signal = signal;
    this.#convert = convert;
    if (signal?.aborted) abort();
    else this.#stopListening = onAbort(signal, abort);

    const onOpen = (pipe: Outgoing): void => {
      this.#pipe = pipe;
      pipe.onChange = () => {
        if (pipe.isOpen) this.wake();
      };

      // A loop that already waits begins to count the silence.
      this.wake();
    };
    caller.begin({ ...spec, signal: this.#stop.signal }, input, onOpen).then(
      ({ body, headers, answeredBy }) => {
        // A stream without items names its provider only in its reply.
        if (this.#pipe && answeredBy?.length) this.#pipe.answeredBy = detached(answeredBy);

        // A handler that returns a plain result has answered with one item.
        this.#last = asItem(detached(body), new Body(body, headers).mark);
        this.end();
      },
      (error: unknown) => {
        this.end(error as Error);
      },
    );
  }

  /** Who answers. It is known from the first item on, except through a node of release 0.2.0, and for `gather`. */
  get answeredBy(): AnsweredBy | undefined {
    return readAnsweredBy(this.#pipe?.answeredBy);
  }

  /** @internal */
  protected take(): T | undefined {
    let item = this.#pipe?.take();
    this.#pipe?.limitSilence(!item);
    if (!item) {
      item = this.#last;
      this.#last = undefined;
    }

    if (item && this.#signal?.aborted) {
      void this.close();
      throw cancelled(this.#signal, 'maybe');
    }
    return item && this.#convert(item, this.#pipe?.answeredBy);
  }

  /** @internal */
  protected release(): void {
    this.#stopListening();
    this.#stop.abort();
  }
}

/** @internal */
export function toResult({ bytes, mark }: Item, answeredBy: Uint8Array | undefined): Result {
  return new Result(bytes, EMPTY, mark, answeredBy);
}

/** @internal */
export function toAnswer(procedure: string, { bytes, mark }: Item): Answer {
  const outcome = readGathered(bytes);
  const source = {
    node: peerId(outcome.node),
    provider: peerId(outcome.provider),
    instance: outcome.instance?.toString(),
  };
  return outcome.status === Status.ok
    ? { ...source, result: new Body(outcome.body, EMPTY, mark) }
    : { ...source, error: failure(procedure, outcome) };
}
