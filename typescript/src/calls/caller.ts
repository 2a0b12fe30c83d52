import { now } from '../core/alarms.js';
import type { Connection, Part } from '../core/connection.js';
import type { Gate } from '../core/gate.js';
import type { Link } from '../core/link.js';
import { ARRAYS } from '../encode.js';
import { hasCode, SinewError } from '../errors.js';
import type { Id } from '../wire/bytes.js';
import {
  CALLER,
  type CallFrame,
  IDEMPOTENT,
  ITEMS_IN,
  ITEMS_OUT,
  readCallerFrame,
  type ReplyFrame,
  Status,
} from '../wire/calls.js';
import { CALL } from '../wire/frames.js';
import type { Input } from './input.js';
import { Lanes } from './lanes.js';
import { type End, Outgoing } from './outgoing.js';
import { DEFAULT_WINDOW } from './pipe.js';
import { failure, refusalOf, type Spec, specForNode } from './spec.js';

/** The pause before a patient call's next attempt doubles from the first to the second value. */
const FIRST_PAUSE = 20;
const LONGEST_PAUSE = 500;

/** The windows of all endless streams must fit into what a node buffers for a client, so they share this much. */
const SHARED_WINDOW = 2 << 20;
const SMALLEST_WINDOW = 16 << 10;

/** Makes the calls of a client, and repeats those for which that is safe. */
export class Caller implements Part {
  static readonly key = 'Caller';

  /** Gets the frames of other clients' calls, once this client serves a procedure. */
  onIncoming: ((frame: CallFrame, link: Link) => void) | undefined;

  /** A provider replaces it with a function that also reads requests. */
  readFrame = readCallerFrame;

  /** Starts a call of the application. `wrapCalls` replaces it. */
  begin: Caller['perform'] = (spec, input, onOpen) => this.perform(spec, input, onOpen);

  /** The node's limit for calls without a stream. The node has a separate limit for streams. */
  allowed = Infinity;

  readonly #open = new Map<Id, Outgoing>();
  readonly #connection: Connection;
  readonly #turn: Gate;
  readonly #lanes: Lanes;
  #last = 0;

  /** The open calls without a stream. */
  #slots = 0;
  #hasWarned = false;

  constructor(connection: Connection) {
    this.#connection = connection;
    this.#turn = connection.gate(true);
    this.#lanes = new Lanes(connection, () => this.#limit);
    connection.parts.add(this);
    connection.onControl('Limit', ({ limit, allowed }, link) => {
      if (limit === 'max_calls_per_client') this.allowed = allowed;
      if (limit === 'call_credit') link.maxWindow = allowed;
    });

    // Each side numbers the calls that it opens, so a frame's number alone does not tell the call.
    connection.onFrame(CALL, (body, link) => {
      const frame = this.readFrame(body);
      const isOwn =
        frame.type === 'Data' || frame.type === 'Credit'
          ? !(frame.flags & CALLER)
          : frame.type === 'Reply' || frame.type === 'Answering';
      if (isOwn) this.#open.get(frame.call)?.handle(frame);
      else this.onIncoming?.(frame, link);
    });
  }

  down(_: Link, error: SinewError): void {
    this.allowed = Infinity;
    for (const call of this.#open.values()) call.lose(error);
  }

  /**
   * Returns the reply of a call that has succeeded. `onOpen` gets each attempt, for reading its items.
   *
   * A provider wraps it, to keep slots free for the calls of its handlers.
   */
  async perform(spec: Spec, input?: Input, onOpen?: (call: Outgoing) => void): Promise<ReplyFrame> {
    const connection = this.#connection;
    const { procedure, until, signal } = spec;
    const { user } = connection;
    let earlier: SinewError | undefined;
    let pause = FIRST_PAUSE;
    let isInLane = false;

    try {
      if (!(spec.flags & (ITEMS_IN | ITEMS_OUT))) {
        const entering = this.#lanes.enter(procedure, spec);
        if (entering) {
          this.#warnOfWait();
          await entering;
        }
        isInLane = true;
      }

      for (;;) {
        const [end, call, slots] = await this.#attempt(spec, user, input, onOpen);
        if (end.type === 'failed') throw end.error;
        if (end.type === 'Reply' && end.status === Status.ok) return end;

        const error = end.type === 'Reply' ? failure(procedure, end, end.retryAfterMs, spec.version) : this.#lost(end);
        if (call.hasAnswered || input?.isRepeatable === false) throw error;

        const refusal = end.type === 'Reply' ? refusalOf(end) : undefined;
        if (end.type === 'lost') {
          if (end.wasSent && !(spec.flags & IDEMPOTENT)) throw error;
          if (end.wasSent) earlier = error;
        } else if (refusal?.type === 'Draining') {
          await connection.changed.wait(() => call.link.hasEnded, { until, signal });
        } else if (refusal?.type === 'Limit' && refusal.limit === 'max_calls_per_client' && refusal.allowed < slots) {
          // The call was sent before the node had named its limit, and now waits for a slot.
        } else {
          // The jitter keeps calls that have failed together from being repeated together.
          const time = Math.max(pause, error.retryAfter ?? 0) * (1 + Math.random() / 2);
          const canHelp = !refusal && hasCode(error, 'no-provider', 'overloaded', 'unavailable');
          if (!spec.isPatient || !canHelp || now() + time >= until) throw error;
          pause = Math.min(2 * pause, LONGEST_PAUSE);
          await connection.sleep(time, signal);
        }
      }
    } catch (error) {
      input?.close(error instanceof SinewError && error.executed === 'no');

      // The last attempt must not deny what an earlier one may have done.
      if (!earlier || !(error instanceof SinewError) || error.executed !== 'no') throw error;
      throw new SinewError(error.code, error.message, { executed: 'maybe', cause: earlier });
    } finally {
      input?.close();
      if (isInLane) this.#lanes.leave(procedure);
    }
  }

  get #limit(): number {
    return Math.min(this.#connection.config.maxCalls, this.allowed);
  }

  /** Sends the request as soon as there is room. Returns its end, and how many slots were in use with it. */
  #attempt(
    spec: Spec,
    user: object | undefined,
    input?: Input,
    onOpen?: (call: Outgoing) => void,
  ): Promise<[End, Outgoing, number]> {
    const connection = this.#connection;
    const { until, signal, isEndless } = spec;
    const isStream = (spec.flags & (ITEMS_IN | ITEMS_OUT)) !== 0;
    const gate = isStream ? connection.changed : this.#turn;

    return new Promise((resolve, reject) => {
      const send = (): boolean => {
        connection.checkUser(user);
        if (now() >= until) throw connection.timeoutError();

        const hasSlot = isStream || this.#slots < this.#limit;
        if (!hasSlot) this.#warnOfWait();

        const link = hasSlot ? connection.usableLink() : undefined;
        if (!link) return false;

        const sent = spec.mark === ARRAYS ? specForNode(spec, connection) : spec;
        const slots = isStream ? 0 : ++this.#slots;
        const share = isEndless
          ? Math.max(Math.floor(SHARED_WINDOW / (this.#open.size + 1)), SMALLEST_WINDOW)
          : Infinity;
        const window = spec.window ?? Math.min(DEFAULT_WINDOW, share);
        const call = new Outgoing(connection, link, ++this.#last, sent, window, input, (end) => {
          this.#open.delete(call.call);
          if (!isStream) this.#slots--;
          resolve([end, call, slots]);
          this.#turn.wake();
        });
        this.#open.set(call.call, call);
        onOpen?.(call);
        return true;
      };

      if (!gate.isEmpty || signal?.aborted || !send()) gate.wait(send, { until, signal }).catch(reject);
    });
  }

  /** No node can count a call that waits here, or apply its priority. */
  #warnOfWait(): void {
    if (this.#hasWarned) return;
    this.#hasWarned = true;

    const advice = 'raise maxCalls, and limits.max_calls_per_client on the node';
    const text = `calls wait in this client, which allows ${this.#limit} open calls: ${advice}`;
    this.#connection.warn(new SinewError('overloaded', text));
  }

  #lost({ wasSent, cause }: End & { type: 'lost' }): SinewError {
    const executed = wasSent ? 'maybe' : 'no';
    const text = `the connection was lost before the answer: ${cause.message}`;
    return this.#connection.closedError(executed) ?? new SinewError('connection', text, { executed, cause });
  }
}
