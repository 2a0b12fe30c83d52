import { checkNumber, checkText, checkTopic } from '../check.js';
import { nothing, onAbort } from '../core/abort.js';
import { now } from '../core/alarms.js';
import type { Connection, Part } from '../core/connection.js';
import { Resource } from '../core/feed.js';
import type { Link } from '../core/link.js';
import { isPage } from '../core/page.js';
import { cancelled, invalid, refused, SinewError } from '../errors.js';
import { checkSize } from '../payload.js';
import { utf8 } from '../wire/bytes.js';
import { type Control, type ControlOf, type Refusal, useAllMessages } from '../wire/control.js';
import type { AnnounceOptions, ServiceOptions } from './types.js';

/** @internal */
export const SERVICE_OPTIONS = ['about', 'metadata', 'ttl', 'signal'] as const;

/** A hidden tab may renew only once a minute. */
const PAGE_TTL = 300_000;
const MIN_RETRY = 1000;

/** The longest pause before a service that has lost its permission asks again. */
const MAX_DENIED_RETRY = 5000;

/**
 * A service that is announced. The client renews it, and announces it again after each reconnect. What `announce` has
 * returned belongs to one user, and ends with the error `'denied'` when the client logs in as another.
 */
export class Announcement extends Resource {
  /** The name of the service. */
  readonly name: string;

  /** @internal */
  protected readonly connection: Connection;

  /** @internal */
  protected offer: ControlOf<'Announce'>;

  readonly #owner: Leases;
  readonly #showsLogin: boolean;

  /** The client's id under the login that has made it. It is absent until the client has connected with that login. */
  #login: string | undefined;

  #phase: 'asked' | 'active' | 'resuming' | 'withdrawing' | 'ended' = 'asked';
  #ttl = 0;

  /** When the application has announced or last updated it. */
  #changed = now();
  #failure: SinewError | undefined;
  #closing: Promise<void> | undefined;
  #stopTimer = nothing;
  #stopListening = nothing;

  /** Counts the updates: those of the application, those that were sent, and those that the node has accepted. */
  readonly #updates = { made: 0, sent: 0, accepted: 0 };

  /** Whether the node has yet to answer an announcement or a renewal. An update waits for that answer. */
  #isAsking = false;

  /** Whether the access list has refused it since its last grant. */
  #isDenied = false;

  /** @internal */
  constructor(owner: Leases, name: string, options: AnnounceOptions) {
    super();
    checkTopic(name);
    this.name = name;
    this.connection = owner.connection;
    this.#owner = owner;
    this.#showsLogin = options.showLogin ?? false;
    this.#login = owner.connection.id;

    const ttlMs = checkNumber('ttl', options.ttl ?? (isPage() ? PAGE_TTL : 0), 0);
    this.offer = { type: 'Announce', lease: ++owner.last, name, ttlMs, metadata: metadataOf(options) };
  }

  /** Whether the node holds the service now. That is not so while the client reconnects. */
  get isAnnounced(): boolean {
    return this.#phase === 'active';
  }

  /**
   * Replaces the metadata, except that `about` stays, and waits until the node has accepted that. Views of presence
   * show an update, and no leave. Rapid updates are merged. While the service is not announced, as during a reconnect,
   * this only records the metadata for the next announcement.
   *
   * @throws SinewError if the metadata is invalid, the user has logged out, or the service has ended or is a procedure.
   */
  async update(metadata: Readonly<Record<string, string>>): Promise<void> {
    const { connection } = this;
    if (this.#phase === 'withdrawing' || this.#phase === 'ended') {
      throw this.#failure ?? new SinewError('closed', `the announcement of ${this.name} is closed`);
    }

    const { user } = connection;
    connection.checkUser(user);
    if (typeof metadata !== 'object') throw invalid(`the metadata is an object, not a ${typeof metadata}`);

    const about = Object.fromEntries(this.offer.metadata.filter(([key]) => key === 'about'));
    this.offer = { ...this.offer, metadata: metadataOf({ metadata: { ...about, ...asRecord(metadata) } }) };

    this.#changed = now();
    const update = ++this.#updates.made;
    if (connection.link && this.isAnnounced && !this.#isAsking) this.request(connection.link);

    const isDone = (): boolean => {
      if (this.#failure) throw this.#failure;
      if (this.#updates.accepted >= update) return true;
      connection.checkUser(user, 'maybe');
      return !this.#isAsking;
    };
    await connection.changed.wait(isDone, { until: now() + connection.config.sendTimeout, executed: 'maybe' });
  }

  /**
   * Waits until it is closed.
   *
   * A service that loses its permission stays open, and returns when it has the permission again.
   *
   * @throws SinewError if the node has ended it for good, or another user has logged in.
   */
  async waitClosed(): Promise<void> {
    await this.connection.changed.wait(() => this.#phase === 'ended');
    if (this.#failure) throw this.#failure;
  }

  /** Withdraws the service. This is safe at any moment, and never fails. */
  close(): Promise<void> {
    return this.closeBy(now() + this.connection.config.closeTimeout);
  }

  /** @internal */
  closeBy(until: number): Promise<void> {
    return (this.#closing ??= this.#close(until));
  }

  /** @internal Asks for the lease, and waits for the answer. */
  async open(signal: AbortSignal | undefined): Promise<this> {
    const { connection } = this;
    const isGranted = (): boolean => {
      if (signal?.aborted) throw cancelled(signal);
      if (this.#phase === 'ended') throw this.#failure ?? new SinewError('closed', 'the client is closed');
      return this.#phase !== 'asked';
    };

    this.#owner.all.set(this.offer.lease, this);
    this.#stopListening = onAbort(signal, () => void this.close());
    if (connection.link) this.request(connection.link);

    try {
      await connection.changed.wait(isGranted, { until: now() + connection.config.sendTimeout, signal });
      return this;
    } catch (error) {
      void this.close();
      throw error;
    }
  }

  /** @internal A procedure belongs to the program and has handlers. Any other announcement belongs to a user. */
  get isProcedure(): boolean {
    return this.drain !== undefined;
  }

  /** @internal Announces it on a new link, unless that has the login of another user. */
  resume(link: Link): void {
    this.#login ??= this.connection.id;

    if (this.isProcedure || this.#login === this.connection.id) this.request(link);
    else this.end(new SinewError('denied', `${this.name} has ended, because another user has logged in`));
  }

  /** @internal If the client has not learned who the user was, it cannot tell whether the next user is the same. */
  loggedOut(): void {
    if (!this.isProcedure && this.#login === undefined) this.end(new SinewError('denied', 'the user has logged out'));
  }

  /** @internal */
  request(link: Link): void {
    this.#stopTimer();
    this.#isAsking = true;
    this.#updates.sent = this.#updates.made;
    link.send({ type: 'LeaseVersion', version: ++this.#owner.version, ageMs: Math.round(now() - this.#changed) });
    link.send(this.message());
  }

  /** @internal */
  granted(ttl: number, link: Link): void {
    if (this.#phase === 'withdrawing') return;
    this.#phase = 'active';
    this.#ttl = ttl;
    this.#isDenied = false;
    this.#isAsking = false;
    this.#updates.accepted = this.#updates.sent;

    if (this.#updates.sent < this.#updates.made) {
      this.request(link);
      return;
    }

    this.#after(ttl / 3, () => {
      this.#isAsking = true;
      link.send({ type: 'Renew', lease: this.offer.lease });
    });
  }

  /** @internal The node has ended or refused the lease. */
  lost(refusal: Refusal | undefined, link: Link): void {
    const wasGranted = this.#phase === 'active' || this.#phase === 'resuming';
    const hasExpired = refusal?.type === 'Lease';
    const isTemporary =
      refusal?.type === 'Draining' ||
      refusal?.type === 'Unavailable' ||
      (refusal?.type === 'Limit' && refusal.limit !== 'lease_ttl');

    this.#isAsking = false;
    if (this.#phase === 'withdrawing') {
      this.end();
    } else if (wasGranted && (hasExpired || isTemporary)) {
      const delay = hasExpired && this.#phase === 'active' ? 0 : Math.max(this.#ttl / 3, MIN_RETRY);
      this.#phase = 'resuming';
      this.#after(delay, () => {
        this.request(link);
      });
    } else if (wasGranted && refusal?.type === 'Denied') {
      // The operator may undo the change.
      if (!this.#isDenied) {
        const text = `${this.name} is withdrawn until it has its permission again: ${refused(refusal).message}`;
        this.connection.warn(new SinewError('denied', text));
      }
      this.#isDenied = true;
      this.#phase = 'resuming';
      this.#after(Math.min(Math.max(this.#ttl / 3, MIN_RETRY), MAX_DENIED_RETRY), () => {
        this.request(link);
      });
    } else if (refusal?.type !== 'Draining') {
      const error = refused(refusal);
      this.end(error);
      if (wasGranted) this.connection.warn(new SinewError(error.code, `${this.name} has ended: ${error.message}`));
    }
  }

  /** @internal */
  suspend(): void {
    this.#isAsking = false;
    this.#stopTimer();
    if (this.#phase === 'active') this.#phase = 'resuming';
    else if (this.#phase === 'withdrawing') this.end();
  }

  /** @internal */
  end(error?: SinewError): void {
    this.#phase = 'ended';
    this.#failure ??= error;
    this.#isAsking = false;
    this.#stopTimer();
    this.#stopListening();
    this.#owner.all.delete(this.offer.lease);
    this.connection.changed.wake();
  }

  /** @internal What announces it on a link. */
  protected message(): Control {
    return this.#showsLogin ? { ...this.offer, type: 'AnnounceWithLogin' } : this.offer;
  }

  /** @internal Completes the work that was accepted before the withdrawal. */
  protected drain?(until: number): Promise<void>;

  /** @internal Whether it has been closed, or has failed. */
  get isOver(): boolean {
    return this.#closing !== undefined || this.#failure !== undefined;
  }

  /** @internal Asks for the lease again after `withdraw`. */
  reopen(): void {
    this.#phase = 'asked';
    this.#owner.all.set(this.offer.lease, this);
    if (this.connection.link) this.request(this.connection.link);
  }

  /** @internal Ends the lease, and waits for the node's answer. */
  async withdraw(until: number): Promise<void> {
    const { connection } = this;

    if (connection.link && this.#phase !== 'ended') {
      if (this.#phase !== 'withdrawing') connection.link.send({ type: 'Withdraw', lease: this.offer.lease });
      this.#phase = 'withdrawing';
      this.#stopTimer();
      await connection.linger(() => this.#phase === 'ended', until);
    }

    this.end();
  }

  async #close(until: number): Promise<void> {
    await this.withdraw(until);
    await this.drain?.(until);
  }

  #after(delay: number, act: () => void): void {
    this.#stopTimer();
    this.#stopTimer = this.connection.alarms.after(delay, act);
  }
}

/** @internal The announcements and served procedures of a client. */
export class Leases implements Part {
  static readonly key = 'Leases';

  readonly all = new Map<number, Announcement>();
  last = 0;

  /** Counts the announcements and updates that were sent, over all links. */
  version = 0;

  constructor(readonly connection: Connection) {
    useAllMessages(connection.config.codec);
    connection.parts.add(this);
    connection.onControl('Announced', ({ lease, ttlMs }, link) => this.all.get(lease)?.granted(ttlMs, link));
    connection.onControl('LeaseEnded', ({ lease, refusal }, link) => this.all.get(lease)?.lost(refusal, link));
  }

  up(link: Link): void {
    const { version } = this;
    for (const lease of this.all.values()) lease.resume(link);

    // Also without a lease, because the application may have closed its last one while the link was silent.
    if (version > 0) link.send({ type: 'Reconnected', version });
  }

  down(): void {
    for (const lease of this.all.values()) lease.suspend();
  }

  loggedOut(): void {
    // What was announced between a logout and the next start belongs to the user who starts.
    if (this.connection.user) return;
    for (const lease of this.all.values()) lease.loggedOut();
  }

  finished(): void {
    // The node reads these withdrawals before the client's goodbye, so nothing has to wait for its answers.
    for (const lease of this.all.values()) void lease.close();
  }

  closed(error: SinewError | undefined): void {
    for (const lease of this.all.values()) lease.end(error);
  }
}

/** @internal JavaScript programs may pass a `Map`, and spreading it would lose its entries. */
export function asRecord(metadata: ServiceOptions['metadata']): ServiceOptions['metadata'] {
  return metadata instanceof Map ? Object.fromEntries(metadata as Map<string, string>) : metadata;
}

function metadataOf({ about, metadata }: ServiceOptions): [string, string][] {
  const sentence = about?.trim().replace(/\s+/g, ' ');
  const pairs = Object.entries({
    ...asRecord(metadata),
    ...(sentence && { about: checkText('about', sentence, 256) }),
  });
  if (pairs.length > 16) throw invalid(`the metadata has ${pairs.length} values, and the limit is 16`);

  for (const [key, value] of pairs) {
    checkText('a key of the metadata', key, 128);
    checkText(`the value of ${key}`, value, Infinity, true);
  }
  checkSize('the metadata', utf8(pairs.flat().join('')).length, 4 << 10);
  return pairs;
}
