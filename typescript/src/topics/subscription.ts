import { checkChoice, checkNumber, checkOptions, checkPattern, checkText, MAX_U32 } from '../check.js';
import { now } from '../core/alarms.js';
import { stamp } from '../core/clock.js';
import type { Connection, Part } from '../core/connection.js';
import type { Welcome } from '../core/dial.js';
import { Feed } from '../core/feed.js';
import type { Link } from '../core/link.js';
import { invalid, refused, SinewError } from '../errors.js';
import { type ControlOf, POLICIES, RELEASE_030 } from '../wire/control.js';
import { DELIVER } from '../wire/frames.js';
import { type DeliveredRun, entryEnd, readDeliveredRun } from '../wire/runs.js';
import { Inbox, type Unread } from './inbox.js';
import { Message } from './message.js';
import type { Lagged, Resumed, SubscribeOptions, Timed } from './types.js';

/** A subscription without unread messages returns this much credit, because the node may have reduced its window. */
const IDLE_CREDIT_BYTES = 32 << 10;

/** With the policy block, credit returns this often. The node would otherwise take a slow reader for stopped. */
const READING_CREDIT_MS = 50;

/** With the policy latest, credit returns on arrival while the unread messages take at most this many windows. */
const LATEST_WINDOWS = 8;

/**
 * The messages whose topics match a pattern. It goes on after a reconnect. Messages that the loop has not taken queue
 * at the node, where the subscription's policy applies. The policy latest applies in this program too.
 *
 * @example
 * ```ts
 * for await (const message of client.subscribe('sensors.>')) console.log(message.topic, message.json());
 * ```
 */
export class Subscription extends Feed<Message> {
  /** The pattern that was subscribed to. */
  readonly pattern: string;

  readonly #connection: Connection;
  readonly #all: Map<number, Subscription>;
  readonly #request: Omit<ControlOf<'Subscribe'>, 'type'>;
  readonly #inbox: Inbox;
  #every: number;
  #unreturned = 0;
  #returnedAt = 0;
  #missed = 0;
  #failure: SinewError | undefined;

  /** With the policy latest, except in a queue group, where credit tells the node what it need not hand over. */
  readonly #creditsArrivals: boolean;

  /** The replaced messages that the node has yet to count. */
  #uncounted = 0;

  /** The user for whom the queued messages were delivered. */
  #user: object | undefined;

  /** The link on which it was requested, and the last one on which it was confirmed. */
  #link: Link | undefined;
  #confirmedOn: Link | undefined;

  /** The node that has confirmed it, and how many messages that node has delivered or reported as missed. */
  #node: string | undefined;
  #position = 0;

  /** @internal */
  constructor(owner: Subscriptions, number: number, pattern: string, options: SubscribeOptions) {
    super();
    if (typeof options === 'function') throw invalid('subscribe takes no callback: read its result with for await');
    checkOptions(options, ['group', 'policy', 'every', 'lastValues', 'buffer', 'window', 'signal']);

    this.pattern = checkPattern(pattern);
    this.#connection = owner.connection;
    this.#all = owner.all;
    this.#request = {
      subscription: number,
      pattern,
      group: options.group === undefined ? undefined : checkText('group', options.group, 128),
      policy: checkChoice('policy', options.policy ?? 'drop-oldest', POLICIES),
      buffer: checkNumber('buffer', options.buffer ?? 0, 0),
      last: options.lastValues ?? false,
      window: checkNumber('window', options.window ?? 1 << 20, 1, 8 << 20),
    };
    this.#every = this.#checkEvery(options.every ?? 0);

    const isLatest = options.policy === 'latest';
    this.#creditsArrivals = isLatest && options.group === undefined;
    const capacity = this.#request.window * (this.#creditsArrivals ? LATEST_WINDOWS : 1);
    this.#inbox = new Inbox(capacity, isLatest ? this.#onReplaced : undefined);

    this.#all.set(number, this);
    this.closeOn(options.signal);

    const { link, welcome } = this.#connection;
    const closed = this.#connection.closedError();
    if (closed) this.fail(closed);
    else if (link && welcome && this.isOpen) this.request(link, welcome);
  }

  /** How many messages the loop has missed so far. A gap of unknown size counts as one. */
  get missed(): number {
    return this.#missed;
  }

  /**
   * Waits until the node has confirmed the subscription. That is not needed before this client's own publishes.
   *
   * @throws SinewError if the node refuses the subscription, or the subscription is closed.
   */
  async ready({ timeout = this.#connection.config.sendTimeout, signal }: Timed = {}): Promise<void> {
    const isConfirmed = (): boolean => {
      if (!this.isOpen) throw this.#failure ?? new SinewError('closed', 'the subscription is closed');
      return this.#confirmedOn?.hasEnded === false;
    };
    await this.#connection.changed.wait(isConfirmed, { until: now() + timeout, signal });
  }

  /**
   * The messages together with notices of gaps, each where the messages are missing. A loop over the subscription
   * itself passes the notices to `onWarning` instead.
   */
  events(): AsyncIterableIterator<Message | Lagged | Resumed, undefined> {
    return this.view(() => this.#takeEvent());
  }

  /** Changes the interval: see {@link SubscribeOptions.every}. */
  setEvery(every: number): void {
    const everyMs = this.#checkEvery(every);
    if (everyMs === this.#every || !this.isOpen) return;
    this.#every = everyMs;
    this.#link?.send({ type: 'Every', subscription: this.#request.subscription, everyMs });
  }

  /** Unsubscribes, and ends the loop. The unread messages of a queue group go to its other members. */
  override close(): Promise<void> {
    this.#inbox.clear();
    return super.close();
  }

  /** @internal Subscribes on a new link. */
  request(link: Link, { node }: Welcome): void {
    if (node !== this.#node) {
      this.#node = undefined;
      this.#position = 0;
    }
    this.#link = link;
    this.#unreturned = 0;
    this.#followUser();
    this.#inbox.trim();

    const position = this.#node === undefined ? undefined : this.#position;
    if (this.#every > 0) link.send({ type: 'SubscribeEvery', ...this.#request, position, everyMs: this.#every });
    else if (position === undefined) link.send({ type: 'Subscribe', ...this.#request });
    else link.send({ type: 'Resume', ...this.#request, position });
  }

  /** @internal */
  confirm(link: Link): void {
    const isResumed = this.#confirmedOn !== undefined;
    this.#confirmedOn = link;
    this.#node = this.#connection.welcome?.node;
    if (isResumed) this.lag(0);
  }

  /** @internal */
  deliver(run: DeliveredRun, link: Link): void {
    this.#position += run.messages;
    this.#inbox.add(run, link, this.#creditsArrivals);
    if (this.#creditsArrivals) this.#credit(run.bytes.length - run.start);
    this.wake();
  }

  /** @internal Notes a gap, whose size is unknown if it is 0. */
  lag(missed: number): void {
    this.#position += missed;
    this.#inbox.addGap(missed);
    this.wake();
  }

  /** @internal The node or the client has ended the subscription. */
  fail(error: SinewError): void {
    if (!this.isOpen) return;
    this.#link = undefined;
    this.#failure = error;
    this.end(error);
  }

  /** @internal */
  protected take(): Message | undefined {
    for (;;) {
      const event = this.#takeEvent();
      if (event === undefined || event.type === 'message') return event;

      const what = event.type === 'lagged' ? `has missed ${event.missed} messages` : 'may have missed messages';
      this.#connection.warn(new SinewError('lagged', `the subscription to ${this.pattern} ${what}`));
    }
  }

  /** @internal */
  protected release(): void {
    const { subscription } = this.#request;
    this.#all.delete(subscription);

    // The node gives the messages without credit to the other members of a queue group.
    this.#returnCredit();
    this.#link?.send({ type: 'Unsubscribe', subscription });
    this.#link = undefined;
    this.#connection.changed.wake();
  }

  #takeEvent(): Message | Lagged | Resumed | undefined {
    this.#followUser();

    const notice = this.#inbox.takeNotice();
    if (notice) {
      this.#missed += notice.type === 'lagged' ? notice.missed : 1;
      if (this.#uncounted > 0) this.#reportReplaced(0n, this.#uncounted);
      this.#uncounted = 0;
      return notice;
    }

    const unread = this.#inbox.first;
    if (unread?.type !== 'run') {
      if (this.#unreturned >= IDLE_CREDIT_BYTES) this.#returnCredit();
      return undefined;
    }

    // Adjacent expired runs make one gap.
    let missed = 0;
    for (let next = this.#inbox.first; next?.type === 'run' && isExpired(next); next = this.#inbox.first) {
      const messages = next.run.messages - next.taken;
      missed += messages;

      // This settles the token, so the node ignores the confirmation that follows.
      next.link.send({ type: 'Expired', token: BigInt(next.run.ack), messages });
      this.#advance(next, messages, next.run.bytes.length);
    }
    this.#missed += missed;
    if (missed > 0) return { type: 'lagged', missed };

    const message = new Message(unread.run, unread.at, unread.taken);
    this.#advance(unread, 1, entryEnd(unread.run.bytes, unread.at));
    return message;
  }

  /** Drops what was delivered for a former user. The next confirmation notes the gap. */
  #followUser(): void {
    const { user } = this.#connection;
    if (user === this.#user) return;

    this.#user = user;
    this.#inbox.clear();
  }

  /** Takes the first run's messages up to the offset `end`. */
  #advance(unread: Unread, messages: number, end: number): void {
    const { run, link, at } = unread;
    this.#inbox.takeMessages(unread, messages, end);
    if (unread.taken === run.messages && run.ack !== 0) link.send({ type: 'DeliverAck', token: BigInt(run.ack) });

    // A WebSocket cannot stop reading. So only credit for what the application has taken bounds the memory.
    this.#credit(link === this.#link && !this.#creditsArrivals ? end - at : 0);
  }

  readonly #onReplaced = ({ run, link, at }: Unread): void => {
    if (run.ack !== 0 && link === this.#link) this.#reportReplaced(BigInt(run.ack), 1);
    else this.#uncounted++;
    this.#credit(link === this.#link && !this.#creditsArrivals ? run.bytes.length - at : 0);
  };

  /** A node of release 0.2.0 can settle a token only as expired. */
  #reportReplaced(token: bigint, messages: number): void {
    const isUnderstood = (this.#connection.welcome?.features ?? 0n) & RELEASE_030;
    if (isUnderstood || token) this.#link?.send({ type: isUnderstood ? 'Replaced' : 'Expired', token, messages });
  }

  #credit(bytes: number): void {
    const { window, group, policy } = this.#request;
    this.#unreturned += bytes;

    if (this.#creditsArrivals) {
      if (this.#inbox.hasRoom && this.#unreturned >= Math.min(window / 2, IDLE_CREDIT_BYTES)) this.#returnCredit();
    } else if (this.#unreturned >= window / 2) this.#returnCredit();
    else if (group !== undefined) this.#link?.beforeFlush(this.#returnCredit);
    else if (policy === 'block' && this.#inbox.first && now() - this.#returnedAt >= READING_CREDIT_MS) {
      this.#returnedAt = now();
      this.#returnCredit();
    }
  }

  readonly #returnCredit = (): void => {
    const bytes = this.#unreturned;
    this.#unreturned = 0;
    if (bytes > 0) this.#link?.send({ type: 'DeliverCredit', subscription: this.#request.subscription, bytes });
  };

  #checkEvery(every: number): number {
    if (every === 0) return 0;

    const { group, policy } = this.#request;
    if (group !== undefined || policy === 'block' || policy === 'drop-newest') {
      throw invalid('an interval cannot be combined with a queue group, or with the policy block or drop-newest');
    }
    return every === Infinity ? MAX_U32 : checkNumber('every', every, 10, 300_000);
  }
}

function isExpired({ expiry }: Unread): boolean {
  return expiry !== undefined && expiry <= stamp();
}

/** @internal The subscriptions of a client. */
export class Subscriptions implements Part {
  readonly all = new Map<number, Subscription>();
  #last = 0;

  constructor(readonly connection: Connection) {
    const { all } = this;
    connection.parts.add(this);
    connection.onControl('Subscribed', ({ subscription }, link) => all.get(subscription)?.confirm(link));
    connection.onControl('Lagged', ({ subscription, missed }) => all.get(subscription)?.lag(missed));
    connection.onControl('Unsubscribed', ({ subscription, refusal }) => all.get(subscription)?.fail(refused(refusal)));
    connection.onFrame(DELIVER, (body, link) => {
      const run = readDeliveredRun(body);
      all.get(run.subscription)?.deliver(run, link);
      link.clock.expiry = undefined;
    });
  }

  subscribe(pattern: string, options: SubscribeOptions): Subscription {
    do this.#last = (this.#last % MAX_U32) + 1;
    while (this.all.has(this.#last));
    return new Subscription(this, this.#last, pattern, options);
  }

  up(link: Link, welcome: Welcome): void {
    for (const subscription of this.all.values()) subscription.request(link, welcome);
  }

  closed(error?: SinewError): void {
    for (const subscription of this.all.values()) {
      if (error) subscription.fail(error);
      else void subscription.close();
    }
  }
}
