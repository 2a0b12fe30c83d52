import { checkNumber, checkOptions, checkTimeout, checkTopic, MAX_U32 } from '../check.js';
import { nothing, onAbort } from '../core/abort.js';
import { type Cancel, now } from '../core/alarms.js';
import { stamp } from '../core/clock.js';
import type { Connection, Part } from '../core/connection.js';
import type { Welcome } from '../core/dial.js';
import type { Gate } from '../core/gate.js';
import type { Link } from '../core/link.js';
import { cancelled, type ErrorCode, invalid, refused, SinewError } from '../errors.js';
import { checkSize, encodeEntry, entryForNode } from '../payload.js';
import { traced } from '../trace.js';
import { textAt } from '../wire/bytes.js';
import { type ControlOf, LAST_PING } from '../wire/control.js';
import { ACKED, beginRun, endRun, type Entry, entrySize, REPORT, writeEntry } from '../wire/runs.js';
import { HIGH, LOW, REQUIRE_SUBSCRIBERS, RETAIN } from '../wire/runs.js';
import { matches, type Pause } from './pause.js';
import type { PublishOptions, Report, Timed } from './types.js';

const MAX_RUN_BYTES = 64 << 10;

/** How long after a publish the client asks the node to confirm it, so that a later disconnect reports no loss. */
const CONFIRM_AFTER = 1000;

/** How long after its deadline a result may arrive. The node starts the deadline when it reads the message. */
const GRACE = 5000;

/** A message with a longer time to live never expires: 200 years. */
const MAX_TTL = 200 * 365 * 86_400_000;

const OPTIONS = ['headers', 'id', 'ttl', 'priority', 'retain', 'requireSubscribers', 'timeout', 'signal'] as const;

const QUEUED = Promise.resolve();

type Result = ControlOf<'PublishResult'> & { readonly unreachable: number | undefined };

const REFUSALS: Partial<Record<NonNullable<Result['refusal']>, [ErrorCode, string]>> = {
  'no-subscribers': ['not-found', 'the topic has no subscribers'],
  'queue-memory': ['overloaded', "the node's queues are full"],
  'open-acks': ['overloaded', 'too many publishes await their result'],
  draining: ['connection', 'the node is shutting down'],
  denied: ['denied', 'the access list does not allow publishing on this topic'],
  'store-unavailable': ['unknown-outcome', 'the message was delivered, but its stream has not confirmed it'],
  'store-full': ['refused', 'the stream or its disks are full'],
  'store-refused': ['refused', 'the message is too large for its stream, or the stream is read-only'],
  'streams-unknown': ['unknown-outcome', 'the node does not know yet which topics are stored: see `sinew check`'],
  'retained-full': ['refused', 'the node has no room to retain the value'],
  'retained-quota': ['denied', 'the login has as many retained values as its quota allows'],
  'rate-quota': ['overloaded', 'the login has sent more bytes a second than its quota allows'],
};

interface Publication {
  readonly topic: Uint8Array;
  readonly entry: Entry;
  readonly flags: number;
  readonly ttlMs: number;

  /** When the time to live has begun. */
  readonly fromMs: number;
  readonly deadlineMs: number;
}

/** The last run in the batch, which further messages on its topic can join. */
interface OpenRun {
  readonly topic: Uint8Array;
  readonly batch: number;
  readonly start: number;
  end: number;
  messages: number;
  bytes: number;
}

export function checkEntry({ payload, headers }: Entry, welcome: Welcome): void {
  checkSize('the payload', payload.length, welcome.maxMessageBytes);
  checkSize('the block of headers', headers.length, welcome.maxHeaderBytes);
}

/** Publishes within the node's credit, and keeps track of what the node has confirmed. */
export class Publisher implements Part {
  readonly #connection: Connection;
  readonly #turn: Gate;
  readonly #results = new Map<number, (result: Result | SinewError) => void>();
  readonly #unreachable = new Map<number, number>();
  #run: OpenRun | undefined;
  #credit = 0;
  #paused: Pause[] = [];

  /** The number of the last message. A ping has the number of the message before it, and its pong confirms that. */
  #published = 0;
  #confirmed = 0;
  #stopConfirming: Cancel | undefined;

  /** The nonces of pings start above 0, which stands for a heartbeat. Each has what was published before it. */
  readonly #pings = new Map<bigint, number>();
  #lastPing = 0n;

  /** The pings before which some messages are still on their way to a disk. */
  readonly #storing = new Set<bigint>();

  /** What the next flush, or else the end of the client, has to report. */
  problem: SinewError | undefined;

  /** The problems since the last flush, each of which is worth one warning. */
  readonly #warned = new Set<string>();

  constructor(connection: Connection) {
    this.#connection = connection;
    this.#turn = connection.gate(true);
    connection.parts.add(this);

    connection.onControl('PublishCredit', ({ bytes }) => (this.#credit += bytes));
    connection.onControl('Paused', ({ patterns }) => {
      this.#paused = patterns.map(
        (pattern) => this.#paused.find((pause) => pause.pattern === pattern) ?? { pattern, credit: 0 },
      );
    });
    connection.onControl('PauseCredit', ({ pattern, bytes }) => {
      for (const pause of this.#paused) if (pause.pattern === pattern) pause.credit += bytes;
    });
    connection.onControl('Pong', ({ nonce }) => {
      this.#confirmed = this.#pings.get(nonce) ?? this.#confirmed;
      this.#pings.delete(nonce);
    });

    connection.onControl('Unreachable', ({ firstSeq, nodes }) => {
      if (this.#results.has(Number(firstSeq))) this.#unreachable.set(Number(firstSeq), nodes);
    });

    connection.onControl('PublishResult', (result, link) => {
      const seq = Number(result.firstSeq);
      this.#results.get(seq)?.({ ...result, unreachable: this.#unreachable.get(seq) });
      this.#unreachable.delete(seq);
      if (seq === this.#confirmed + 1) this.#confirmed++;
      if (this.#results.delete(seq) && link.isDraining) this.#letNodeGo(link);
    });

    connection.onControl('PublishDenied', ({ topic, reason }) => {
      this.#report(new SinewError('denied', `the node drops the messages on ${topic}: ${refused(reason).message}`));
    });

    connection.onControl('Storing', ({ nonce }) => this.#storing.add(nonce));
    connection.onControl('Stored', ({ nonce }) => {
      for (const open of this.#storing) if (open <= nonce) this.#storing.delete(open);
    });
    connection.onControl('NotStored', ({ topic, refusal }) => {
      this.#report(refusalError(refusal, `a message on ${topic} was not stored: `));
    });

    // The connection answers every ping but the last one of a node that shuts down.
    connection.onControl('Ping', (_, link) => {
      link.isDraining = true;
      this.#letNodeGo(link);
    });
  }

  up(_: Link, welcome: Welcome): void {
    this.#credit = welcome.publishWindow;
  }

  down(_: Link, cause: SinewError): void {
    const lost = new SinewError('connection', `the connection was lost: ${cause.message}`, {
      executed: 'maybe',
      cause,
    });
    for (const settle of this.#results.values()) settle(lost);

    const unconfirmed = this.#published - this.#confirmed - this.#results.size;
    this.#confirmed = this.#published;
    this.#results.clear();
    this.#unreachable.clear();
    if (this.#storing.size > 0) this.#report(refusalError('store-unavailable'));
    this.#storing.clear();
    this.#pings.clear();
    this.#paused = [];
    this.#run = undefined;
    this.#stopConfirming?.();
    this.#stopConfirming = undefined;

    if (unconfirmed > 0) {
      const text = `up to ${unconfirmed} published messages may be lost: ${cause.message}`;
      this.problem = new SinewError('connection', text, { executed: 'maybe', cause });
      this.#connection.warn(this.problem);
    }
  }

  /** Whether every publish has been sent, and confirmed or reported as lost. */
  get isSettled(): boolean {
    return this.#turn.isEmpty && this.#confirmed === this.#published && this.#results.size + this.#storing.size === 0;
  }

  publish(topic: string, payload: unknown, options: PublishOptions | undefined): Promise<void> {
    if (options?.requireSubscribers) return this.report(topic, payload, options, false).then(nothing);

    try {
      const publication = prepare(this.#connection, topic, payload, options, 0, 0);
      const isSent = this.#turn.isEmpty && !options?.signal?.aborted && this.#trySend(publication);
      if (isSent && !this.#isPaused(topic)) return QUEUED;

      // A pause delays the caller but not the message, so publishes that are not awaited keep their order too.
      const patience = { until: now() + this.#connection.config.sendTimeout, signal: options?.signal };
      const sent = isSent ? QUEUED : this.#turn.wait(() => this.#trySend(publication), patience);
      return sent.then(() =>
        this.#connection.changed.wait(() => !this.#isPaused(topic), patience).then(nothing, nothing),
      );
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  async report(topic: string, payload: unknown, options: PublishOptions & Timed, isAcked: boolean): Promise<Report> {
    const { config, alarms } = this.#connection;
    const { signal } = options;
    const timeout = isAcked ? checkNumber('timeout', options.timeout ?? 5000, 1) : config.sendTimeout;
    const flags = isAcked ? ACKED : REPORT;
    const publication = prepare(this.#connection, topic, payload, options, flags, isAcked ? timeout : 0);

    // The result is expected from the moment of sending, because the link may end before this function goes on.
    let settle: (result: Result | SinewError) => void = nothing;
    const answered = new Promise<Result | SinewError>((resolve) => (settle = resolve));
    const send = (): boolean => {
      const limit = Math.min(config.maxInFlight, this.#connection.welcome?.maxOpenAcks ?? 0);
      const isSent = this.#results.size < limit && this.#trySend(publication);
      if (isSent) this.#results.set(this.#published, settle);
      return isSent;
    };
    await this.#turn.wait(send, { until: now() + timeout, signal });

    const cancel = (): void => {
      settle(cancelled(signal, 'maybe'));
    };
    const stopListening = onAbort(signal, cancel);
    const stopTimer = alarms.after(timeout + GRACE, () => {
      settle(this.#connection.timeoutError('maybe'));
    });
    if (signal?.aborted) cancel();

    const result = await answered;
    stopListening();
    stopTimer();
    if (result instanceof SinewError) throw result;
    return toReport(result);
  }

  async flush({ timeout = this.#connection.config.sendTimeout, signal }: Timed): Promise<void> {
    const patience = { until: now() + checkTimeout('timeout', timeout), signal, executed: 'maybe' } as const;
    const ping = (): bigint | undefined => {
      const { link } = this.#connection;
      return this.problem ? 0n : link && this.#ping(link);
    };

    const nonce = await this.#turn.wait(ping, patience);
    const closed = this.#connection.closedError();
    if (closed && nonce !== 0n) throw closed;
    await this.#connection.changed.wait(() => !this.#pings.has(nonce) && !this.#storing.has(nonce), patience);

    const problem = this.problem;
    this.problem = undefined;
    this.#warned.clear();
    if (problem) throw problem;
  }

  /** Has the node confirm the waiting publishes too, and leaves any problem to the caller. */
  confirm(): void {
    const ping = (): boolean => {
      const { link } = this.#connection;
      if (link && this.#confirmed < this.#published) this.#ping(link);
      return true;
    };
    this.#turn.wait(ping).catch(nothing);
  }

  #isPaused(topic: string): boolean {
    return this.#paused.some((pause) => pause.credit <= 0 && matches(pause, topic));
  }

  /** The next flush fails with the first problem. */
  #report(problem: SinewError): void {
    if (this.#warned.size < 64 && !this.#warned.has(problem.message)) {
      this.#warned.add(problem.message);
      this.#connection.warn(problem);
    }
    this.problem ??= problem;
  }

  #trySend({ topic, entry, flags, ttlMs, fromMs, deadlineMs }: Publication): boolean {
    const { welcome } = this.#connection;
    const link = this.#credit > 0 ? this.#connection.usableLink() : undefined;
    if (!link || !welcome) return false;
    entry = entryForNode(entry, welcome);
    checkEntry(entry, welcome);

    if (ttlMs > MAX_TTL) ttlMs = 0;
    if (ttlMs > 0) {
      link.send({ type: 'Timing', timing: { type: ttlMs >= MAX_U32 ? 'ExpiresLate' : 'Expires', fromMs, ttlMs } });
    }

    const out = link.batch();
    const size = entrySize(entry);
    const isPlain = flags === 0 && ttlMs === 0;
    this.#published++;
    this.#credit -= size;
    for (const pause of this.#paused) if (matches(pause, textAt(topic))) pause.credit -= size;

    let run = this.#run;
    const isLast = run?.topic === topic && run.batch === link.batches && run.end === out.length;
    if (!run || !isPlain || !isLast || run.bytes + size > MAX_RUN_BYTES) {
      const start = beginRun(out, {
        flags,
        topic,
        firstSeq: this.#published,
        ttlMs: Math.min(ttlMs, MAX_U32),
        deadlineMs,
      });
      run = { topic, batch: link.batches, start, end: 0, messages: 0, bytes: 0 };
      this.#run = isPlain ? run : undefined;
    }

    writeEntry(out, entry);
    endRun(out, run.start, ++run.messages, (run.bytes += size));
    run.end = out.length;

    this.#stopConfirming ??= this.#confirmSoon(link);
    return true;
  }

  #confirmSoon(link: Link): Cancel {
    return this.#connection.alarms.after(CONFIRM_AFTER, () => {
      // A node that is behind gets no further pings.
      const isBehind = this.#pings.size + this.#storing.size > 0;
      this.#stopConfirming = isBehind ? this.#confirmSoon(link) : undefined;
      if (!isBehind && this.#confirmed < this.#published) this.#ping(link);
    });
  }

  #ping(link: Link): bigint {
    const nonce = ++this.#lastPing;
    this.#pings.set(nonce, this.#published);
    link.send({ type: 'Ping', nonce });
    return nonce;
  }

  /** A node that shuts down waits for this answer, so no result is lost. */
  #letNodeGo(link: Link): void {
    if (this.#results.size > 0) return;
    const hasLeft = (): boolean => link.hasEnded || this.#pings.size === 0;
    if (this.#confirmed < this.#published) this.#ping(link);
    void this.#connection.linger(hasLeft, Infinity).then(() => {
      link.send({ type: 'Pong', nonce: LAST_PING });
    });
  }
}

function prepare(
  connection: Connection,
  topic: string,
  payload: unknown,
  options: (PublishOptions & Timed) | undefined,
  flags: number,
  deadlineMs: number,
): Publication {
  if (options) checkOptions(options, OPTIONS);

  const priority = checkNumber('priority', options?.priority ?? 128, 0, 255);
  if (options?.retain && payload === '') throw invalid("retaining '' would delete the value: pass undefined for that");
  if (priority !== 128) flags |= priority < 128 ? LOW : HIGH;

  return {
    topic: checkTopic(topic),
    entry: encodeEntry(payload, traced(options?.headers), options?.id),
    flags: flags | (options?.retain ? RETAIN : 0) | (options?.requireSubscribers ? REQUIRE_SUBSCRIBERS : 0),
    ttlMs: options?.ttl === undefined ? 0 : checkNumber('ttl', options.ttl, 1, Number.MAX_SAFE_INTEGER),
    fromMs: options?.ttl ? stamp() : 0,
    deadlineMs,
  };
}

function refusalError(refusal: NonNullable<Result['refusal']>, prefix = ''): SinewError {
  const [code, text] = REFUSALS[refusal] ?? ['refused', `the node has refused the message: ${refusal}`];
  return new SinewError(code, prefix + text, { executed: code === 'unknown-outcome' ? 'maybe' : 'no' });
}

function toReport({ refusal, matched, delivered, dropped, unknown, duplicates, unreachable }: Result): Report {
  if (refusal) throw refusalError(refusal);
  return {
    matched,
    delivered,
    dropped,
    unknown,
    duplicates,
    complete: delivered === matched,
    ...(unreachable && { unreachable }),
  };
}
