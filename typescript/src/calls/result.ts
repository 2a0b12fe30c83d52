import { Body } from '../payload.js';
import { Reader } from '../wire/bytes.js';
import { peerId } from '../wire/peer.js';

/** The instance that has answered a call. As the option `instance`, it takes a further call to the same instance. */
export interface AnsweredBy {
  /** The id of the providing client. */
  readonly provider: string;

  /** Tells apart the clients that share the id `provider`, as in a result of `lookup`. */
  readonly instance: string;

  /** It is absent if the provider states no version. */
  readonly version: string | undefined;
}

/** The result of a call, or an item of its answers. */
export class Result extends Body {
  readonly #answeredBy: Uint8Array | undefined;

  /** @internal */
  constructor(bytes: Uint8Array, headers: Uint8Array, mark: number, answeredBy: Uint8Array | undefined) {
    super(bytes, headers, mark);
    this.#answeredBy = answeredBy;
  }

  /** Who has answered. That is not known of a cached result, or through a node of release 0.2.0. */
  get answeredBy(): AnsweredBy | undefined {
    return readAnsweredBy(this.#answeredBy);
  }
}

/** @internal */
export function readAnsweredBy(bytes: Uint8Array | undefined): AnsweredBy | undefined {
  if (!bytes?.length) return undefined;

  const from = new Reader(bytes);
  return { provider: peerId(from.bytes(32)), instance: String(from.u64()), version: from.text(from.left) || undefined };
}
