import type { Abortable } from '../core/feed.js';
import { Opaque } from '../core/opaque.js';
import { checkName, create, describe, type Kind } from './catalog.js';
import type { Session } from './session.js';
import type { StreamInfo, StreamOptions } from './types.js';

/** What streams, buckets and queues have in common. */
export abstract class Managed extends Opaque {
  /** Its name, which is unique among the streams, buckets and queues of the realm. */
  readonly name: string;

  /** @internal */
  protected readonly session: Session;
  readonly #kind: Kind;

  /** @internal */
  constructor(session: Session, kind: Kind, name: string) {
    super();
    this.name = checkName(name);
    this.session = session;
    this.#kind = kind;
  }

  /** Creates it. That fails with `'conflict'` if it exists with other settings. */
  create(options: StreamOptions = {}): Promise<void> {
    return create(this.session, this.#kind, this.name, options);
  }

  /** Returns its topics and its size. */
  async info({ signal }: Abortable = {}): Promise<StreamInfo> {
    const found = await describe(this.session, { name: this.name }, this.session.within(signal));
    const { config, messages, bytes, firstSeq, lastSeq, isStale } = found;
    return { name: config.name, kind: config.kind, topics: config.topics, messages, bytes, firstSeq, lastSeq, isStale };
  }
}
