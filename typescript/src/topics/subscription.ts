import { checkChoice, checkNumber, checkOptions, checkPattern, checkText, MAX_U32 } from '../check.js';
import { now } from '../core/alarms.js';
import { stamp } from '../core/clock.js';
import type { Connection, Part } from '../core/connection.js';
import type { Welcome } from '../core/dial.js';
import { Feed } from '../core/feed.js';
import type { Link } from '../core/link.js';
import { Queue } from '../core/queue.js';
import { invalid, refused, SinewError } from '../errors.js';
import { type ControlOf, POLICIES, RELEASE_030 } from '../wire/control.js';
import { DELIVER } from '../wire/frames.js';
import { type DeliveredRun, entryEnd, readDeliveredRun } from '../wire/runs.js';
import { Message } from './message.js';
import type { Lagged, Resumed, SubscribeOptions, Timed } from './types.js';

/** A subscription without unread messages returns this much credit, because the node may have reduced its window. */
const IDLE_CREDIT_BYTES = 32 << 10;

/** With the policy block, credit returns this often. The node would otherwise take a slow reader for stopped. */
const READING_CREDIT_MS = 50;

/** With the policy latest, unread messages are replaced once the first has waited this long. A burst loses nothing. */
const BEHIND_MS = 50;

/** With the policy latest, credit returns on arrival while the unread messages take at most this many windows. */
const LATEST_WINDOWS = 8;

const RESUMED: Resumed = { type: 'resumed' };

/** A run with the part of it that the application has taken. */
interface Unread {
  readonly type: 'run';
  readonly run: DeliveredRun;
  readonly link: Link;
  readonly expiry: number | undefined;
  at: number;
  taken: number;

  /** With the policy latest, it is a single message: its topic with the header `key`, and when its place was taken. */
  readonly key?: string;
  readonly since?: number;

  /** The gaps of unknown size before it. No message may move ahead of one. */
  readonly resumptions?: number;
}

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
  readonly #queue = new Queue<Unread | Lagged | Resumed>();
  #every: number;
  #queuedBytes = 0;
  #unreturned = 0;
  #returnedAt = 0;
  #missed = 0;
  #failure: SinewError | undefined;

  /** Whether credit returns on arrival. A member's credit tells the node what it need not hand over, so it cannot. */
  readonly #creditsArrivals: boolean;

  /** The most bytes of unread messages. */
  readonly #capacity: number;

  /** With the policy latest: the newest unread message of each key, and the count for the next notice. */
  readonly #newest = new Map<string | undefined, Unread>();
  #replaced = 0;
  #uncounted = 0;
  #resumptions = 0;

  /** A message follows each such notice, or a slow loop would get nothing but notices. */
  #owesMessage = false;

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
    this.#creditsArrivals = options.policy === 'latest' && options.group === undefined;
    this.#capacity = this.#request.window * (this.#creditsArrivals ? LATEST_WINDOWS : 1);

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
    this.#queue.clear();
    this.#newest.clear();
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
    this.#trim();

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
    this.#queuedBytes += run.bytes.length - run.start;
    const unread: Unread = { type: 'run', run, link, expiry: link.clock.expiry, at: run.start, taken: 0 };
    if (this.#request.policy === 'latest') this.#queueLatest(unread);
    else this.#queue.push(unread);
    this.wake();
  }

  /** @internal Notes a gap, whose size is unknown if it is 0. Adjacent notices are merged, so they cannot pile up. */
  lag(missed: number): void {
    this.#position += missed;

    const { last } = this.#queue;
    if (missed === 0) this.#resumptions++;
    if (missed > 0 && this.#request.policy === 'latest') this.#replaced += missed;
    else if (missed > 0 && last?.type === 'lagged') Object.assign(last, { missed: last.missed + missed });
    else if (missed > 0) this.#queue.push({ type: 'lagged', missed });
    else if (last !== RESUMED) this.#queue.push(RESUMED);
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
    if (this.#newest.size > 0) this.#skipSuperseded();

    const unread = this.#queue.first;
    if (this.#replaced > 0 && !this.#owesMessage && unread !== RESUMED) {
      const missed = this.#replaced;
      this.#reportReplaced(0n, this.#uncounted);
      this.#missed += missed;
      this.#replaced = this.#uncounted = 0;
      this.#owesMessage = unread !== undefined;
      return { type: 'lagged', missed };
    }

    this.#owesMessage = false;
    if (unread?.type !== 'run') {
      if (!unread && this.#unreturned >= IDLE_CREDIT_BYTES) this.#returnCredit();
      if (unread) this.#missed += unread.type === 'lagged' ? unread.missed : 1;
      this.#queue.shift();
      return unread;
    }

    // Adjacent expired runs make one gap.
    let missed = 0;
    for (let next = this.#queue.first; next?.type === 'run' && isExpired(next); next = this.#queue.first) {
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

  /** Queues each message alone. A replacement keeps the place of the old message, so that a busy key gets its turn. */
  #queueLatest(whole: Unread): void {
    const { run } = whole;
    const resumptions = this.#resumptions;

    for (let at = run.start, taken = 0; taken < run.messages; taken++) {
      const bytes = run.bytes.subarray(0, entryEnd(run.bytes, at));
      const header = new Message(run, at, taken).rawHeaders.find(([name]) => name === 'key');
      const key = `${run.topic} ${header?.[1].join() ?? ''}`;
      const single = { ...whole, run: { ...run, bytes, messages: taken + 1 }, at, taken, key, resumptions };
      at = bytes.length;

      const old = this.#newest.get(key);
      if (this.#creditsArrivals && old?.resumptions === resumptions && this.#isBehind()) {
        this.#queuedBytes -= old.run.bytes.length - old.at;
        this.#countReplaced(old);
        Object.assign(old, single);
      } else {
        const unread = { ...single, since: now() };
        this.#newest.set(key, unread);
        this.#queue.push(unread);
      }
    }

    this.#skipSuperseded();
    if (this.#creditsArrivals) this.#credit(run.bytes.length - run.start);
  }

  /** Replacing also begins at half the capacity, because no newer message arrives once the credit has stopped. */
  #isBehind(): boolean {
    const since = (this.#queue.first as Unread | undefined)?.since ?? 0;
    return this.#queuedBytes > this.#capacity / 2 || now() - since >= BEHIND_MS;
  }

  /** If the loop is behind, drops the first messages whose key has a newer one further back. */
  #skipSuperseded(): void {
    if (!this.#isBehind()) return;

    for (
      let old = this.#queue.first;
      old?.type === 'run' && this.#newest.get(old.key) !== old;
      old = this.#queue.first
    ) {
      // This settles the token, so the node ignores the confirmation that follows.
      this.#countReplaced(old);
      this.#advance(old, 1, old.run.bytes.length);
    }
  }

  #countReplaced({ run, link }: Unread): void {
    this.#replaced++;
    if (run.ack !== 0 && link === this.#link) this.#reportReplaced(BigInt(run.ack), 1);
    else this.#uncounted++;
  }

  /** A node of release 0.2.0 can settle a token only as expired. */
  #reportReplaced(token: bigint, messages: number): void {
    const isUnderstood = (this.#connection.welcome?.features ?? 0n) & RELEASE_030;
    if (isUnderstood || token) this.#link?.send({ type: isUnderstood ? 'Replaced' : 'Expired', token, messages });
  }

  /** Drops what was delivered for a former user. The next confirmation notes the gap. */
  #followUser(): void {
    const { user } = this.#connection;
    if (user === this.#user) return;

    this.#user = user;
    this.#queue.clear();
    this.#newest.clear();
    this.#queuedBytes = this.#replaced = 0;
  }

  /** Takes the first run's messages up to the offset `end`. */
  #advance(unread: Unread, messages: number, end: number): void {
    const { run, link, at } = unread;
    unread.taken += messages;
    unread.at = end;
    this.#queuedBytes -= unread.at - at;

    if (unread.taken === run.messages) {
      this.#shift();
      if (run.ack !== 0) link.send({ type: 'DeliverAck', token: BigInt(run.ack) });
    }

    // A WebSocket cannot stop reading. So only credit for what the application has taken bounds the memory.
    this.#credit(link === this.#link && !this.#creditsArrivals ? end - at : 0);
  }

  #shift(): Unread | Lagged | Resumed | undefined {
    const first = this.#queue.shift();
    if (first?.type === 'run' && first.key && this.#newest.get(first.key) === first) this.#newest.delete(first.key);
    return first;
  }

  #credit(bytes: number): void {
    const { window, group, policy } = this.#request;
    this.#unreturned += bytes;

    if (this.#creditsArrivals) {
      // A single message always fits, so that the next one can replace it.
      const hasRoom = this.#queuedBytes <= this.#capacity || this.#queue.length < 2;
      if (hasRoom && this.#unreturned >= Math.min(window / 2, IDLE_CREDIT_BYTES)) this.#returnCredit();
    } else if (this.#unreturned >= window / 2) this.#returnCredit();
    else if (group !== undefined) this.#link?.beforeFlush(this.#returnCredit);
    else if (policy === 'block' && this.#queue.first && now() - this.#returnedAt >= READING_CREDIT_MS) {
      this.#returnedAt = now();
      this.#returnCredit();
    }
  }

  readonly #returnCredit = (): void => {
    const bytes = this.#unreturned;
    this.#unreturned = 0;
    if (bytes > 0) this.#link?.send({ type: 'DeliverCredit', subscription: this.#request.subscription, bytes });
  };

  /** Each link brings a new window. So of the earlier links, at most the capacity stays, and the rest becomes a gap. */
  #trim(): void {
    let missed = 0;
    let hasResumed = false;
    while (this.#queuedBytes > this.#capacity) {
      const oldest = this.#shift();
      if (oldest?.type === 'run') {
        this.#queuedBytes -= oldest.run.bytes.length - oldest.at;
        missed += oldest.run.messages - oldest.taken;
      } else if (oldest?.type === 'lagged') {
        missed += oldest.missed;
      } else {
        hasResumed = true;
      }
    }

    if (hasResumed) this.#queue.unshift(RESUMED);
    if (missed > 0) this.#queue.unshift({ type: 'lagged', missed });
  }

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
