import { checkText, MAX_U32 } from '../check.js';
import type { Connection, Part } from '../core/connection.js';
import { Feed } from '../core/feed.js';
import type { Link } from '../core/link.js';
import { refused, type SinewError } from '../errors.js';
import { type Refusal, useAllMessages } from '../wire/control.js';
import type { Resync, ServiceChange } from './types.js';

/** With more unread names than this, a watch forgets them, and starts again when it is read. */
const MAX_UNREAD = 65_536;

/** The services whose names have a prefix, and then each change. Rapid changes of one service are merged. */
export class ServiceWatch extends Feed<ServiceChange | Resync> {
  readonly #owner: Watches;
  readonly #prefix: string;
  readonly #unread = new Map<string, number>();
  #request = 0;
  #link: Link | undefined;
  #hasStarted = false;
  #needsResync = false;

  /** @internal */
  constructor(owner: Watches, prefix: string, signal: AbortSignal | undefined) {
    super();
    this.#owner = owner;
    this.#prefix = checkText('the prefix', prefix, 512, true);
    owner.all.add(this);
    this.closeOn(signal);

    const closed = owner.connection.closedError();
    if (closed) this.end(closed);
    else this.start();
  }

  /** @internal Asks the current node, unless that has been done. */
  start(): void {
    const { link } = this.#owner.connection;
    if (!link || link === this.#link || !this.isOpen) return;

    this.#stop();
    this.#link = link;
    this.#request = this.#owner.register(this);
    this.#unread.clear();
    this.#needsResync = this.#hasStarted;
    this.#hasStarted = true;
    link.send({ type: 'WatchServices', request: this.#request, prefix: this.#prefix });
  }

  /** @internal */
  changed(name: string, instances: number): void {
    this.#unread.set(name, instances);
    if (this.#unread.size > MAX_UNREAD) this.#stop();
    this.wake();
  }

  /** @internal */
  ended(refusal: Refusal | undefined): void {
    const hasOverflowed =
      refusal?.type === 'Unavailable' || (refusal?.type === 'Limit' && refusal.limit === 'control_queue');
    this.#link = undefined;
    if (hasOverflowed) this.wake();
    else this.end(refused(refusal));
  }

  /** @internal */
  protected take(): ServiceChange | Resync | undefined {
    this.start();
    if (this.#needsResync) {
      this.#needsResync = false;
      return { type: 'resync' };
    }

    for (const [name, instances] of this.#unread) {
      this.#unread.delete(name);
      return { type: 'change', name, instances };
    }
    return undefined;
  }

  /** @internal */
  protected release(): void {
    this.#owner.all.delete(this);
    this.#stop();
  }

  #stop(): void {
    this.#link?.send({ type: 'Unwatch', request: this.#request });
    this.#link = undefined;
    this.#owner.byRequest.delete(this.#request);
  }
}

/** @internal The watches of a client. */
export class Watches implements Part {
  static readonly key = 'Watches';

  readonly all = new Set<ServiceWatch>();
  readonly byRequest = new Map<number, ServiceWatch>();
  #last = 0;

  constructor(readonly connection: Connection) {
    const { byRequest } = this;
    useAllMessages(connection.config.codec);
    connection.parts.add(this);
    connection.onControl('WatchEnded', ({ request, refusal }) => byRequest.get(request)?.ended(refusal));
    connection.onControl('ServiceChanged', ({ request, name, instances }) => {
      byRequest.get(request)?.changed(name, instances);
    });
  }

  /** Gives a watch a new number. The number 0 is that of the probe. */
  register(watch: ServiceWatch): number {
    this.#last = (this.#last % MAX_U32) + 1;
    this.byRequest.set(this.#last, watch);
    return this.#last;
  }

  up(): void {
    for (const watch of this.all) {
      watch.start();
      watch.wake();
    }
  }

  closed(error: SinewError | undefined): void {
    for (const watch of this.all) {
      if (error) watch.end(error);
      else void watch.close();
    }
  }
}
