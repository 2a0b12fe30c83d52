import { type ErrorCode, type Executed, messageOf, refused, SinewError } from '../errors.js';
import type { Config } from '../options.js';
import type { Reader } from '../wire/bytes.js';
import { type Control, type ControlOf, LAST_PING } from '../wire/control.js';
import { CONTROL } from '../wire/frames.js';
import { nothing } from './abort.js';
import { Alarms, type Cancel, now } from './alarms.js';
import type { Welcome } from './dial.js';
import { Gate } from './gate.js';
import type { Link } from './link.js';
import { Liveness } from './liveness.js';
import { Cell } from './observable.js';
import { watchPage } from './page.js';
import { Reconnector } from './reconnect.js';
import type { Status } from './status.js';

/** How often a full WebSocket is checked for room. */
const ROOM_INTERVAL = 4;

/** A feature that keeps state across links. */
export interface Part {
  /** A link has begun. The part restores what it had at the node. */
  up?(link: Link, welcome: Welcome): void;

  /** The link has ended, with everything that was open on it. */
  down?(link: Link, error: SinewError): void;

  /** The user is leaving the page. The part sends what it has held back. */
  leaving?(): void;

  /** The user has logged out. The part fails the writes that it still holds. */
  loggedOut?(): void;

  /** The client is about to close. The part completes its work, and takes no more. */
  finish?(until: number): Promise<unknown>;

  /** All parts have finished. The part gives up what their handlers may have used. */
  finished?(): void;

  /** Whether the node has confirmed all that the part has accepted from the application. Closing waits for that. */
  readonly isSettled?: boolean;

  /** Whether the part will repeat writes on the next link, which the store must then recognise. */
  readonly mayRepeat?: boolean;

  /** The client is closed. There is an error unless the application has closed it. */
  closed?(error: SinewError | undefined): void;
}

/** The next renewal of the token. The node takes one token for each expiry that it names. */
export interface Renewal {
  /** Begins the renewal at once. It is absent once the renewal has begun. */
  begin: (() => void) | undefined;

  /** Why the previous renewal has failed. */
  readonly problem: SinewError | undefined;
}

/** The class of a feature. Each copy of the package has its own class, so a unique `key` identifies the feature. */
type FeatureClass<T> = (new (connection: Connection) => T) & { readonly key: string };

type ControlHandler = (message: Control, link: Link) => void;

/** The succession of links of one client. It passes frames and changes on to the features. */
export class Connection {
  readonly config: Config;
  readonly alarms = new Alarms();
  readonly status: Cell<Status>;
  readonly parts = new Set<Part>();
  readonly reconnector: Reconnector;

  /** For waits that are rare. It is woken after each message from the node, and after each change of the link. */
  readonly changed: Gate;

  link: Link | undefined;
  welcome: Welcome | undefined;
  id: string | undefined;
  renewal: Renewal | undefined;

  /** Stands for the current user. It is replaced when the login changes, and absent after a logout. */
  user: object | undefined = {};

  /** No answer of the node can be awaited any more, because the user is leaving the page. */
  isPageLeaving = false;

  /** Why the last round over all servers has failed, and how many rounds have failed. */
  failure: SinewError | undefined;
  failedRounds = 0;

  readonly #features = new Map<string, unknown>();
  readonly #gates: Gate[] = [];
  readonly #controlHandlers = new Map<string, ControlHandler>();
  readonly #frameHandlers: (((body: Reader, link: Link) => void) | undefined)[] = [];
  readonly #stopWatching: Cancel;
  #liveness: Liveness | undefined;
  #stopRoomTimer: Cancel | undefined;

  /** When the first attempt of this outage has failed, and the kind of failure that the client has warned of. */
  #failingSince: number | undefined;
  #warnedOf: ErrorCode | undefined;

  #isLeaving = false;
  #isClosed = false;

  constructor(config: Config) {
    this.config = config;
    this.changed = this.gate(false);
    this.status = new Cell<Status>({ state: 'connecting' }, this.listenerFailed);

    this.reconnector = new Reconnector(config, this.alarms, {
      welcome: (...greeting) => {
        this.#attach(...greeting);
      },
      failed: (error, isLast) => {
        this.#failed(error, isLast);
      },
      shutOut: (error) => {
        this.close(error);
      },
    });

    this.#stopWatching = watchPage({
      leaving: () => {
        this.isPageLeaving = true;
        for (const part of this.parts) part.leaving?.();
        this.wake();
      },
      hide: () => {
        this.reconnector.stop();
        this.leave(new SinewError('connection', 'the page was hidden'));
      },
      show: () => {
        this.isPageLeaving = false;
        if (!this.status.get().isPaused) this.reconnector.start();
      },
      doubt: () => {
        this.#liveness?.probe();
        this.reconnector.hurry();
      },
    });
  }

  /** Returns this connection's instance of a feature, which is made at its first use. */
  use<T>(Feature: FeatureClass<T>): T {
    const { key } = Feature;
    if (!this.#features.has(key)) this.#features.set(key, new Feature(this));
    return this.#features.get(key) as T;
  }

  /** Makes a gate that is also woken when the link changes or gets room. Gates are woken in the order of creation. */
  gate(isOrdered: boolean): Gate {
    const gate = new Gate(this, isOrdered);
    this.#gates.push(gate);
    return gate;
  }

  onControl<K extends Control['type']>(type: K, handler: (message: ControlOf<K>, link: Link) => void): void {
    this.#controlHandlers.set(type, handler as ControlHandler);
  }

  onFrame(kind: number, handler: (body: Reader, link: Link) => void): void {
    this.#frameHandlers[kind] = handler;
  }

  /** The link, if it takes new work now. */
  usableLink(): Link | undefined {
    const { link } = this;
    if (!link || link.isDraining) return undefined;

    // A page that is left cannot wait for an answer.
    return (link.isTrusted || this.isPageLeaving) && this.hasRoom(link) ? link : undefined;
  }

  /** Whether the network keeps up. If it does not, the gates are woken again soon. */
  hasRoom(link: Link): boolean {
    if (link.hasRoom) return true;

    this.#stopRoomTimer ??= this.alarms.after(ROOM_INTERVAL, () => {
      this.#stopRoomTimer = undefined;
      this.wake();
    });
    return false;
  }

  wake(): void {
    for (const gate of this.#gates) gate.wake();
  }

  /** Waits for a time. It fails if the signal is aborted or the client is closed. */
  async sleep(time: number, signal?: AbortSignal, executed: Executed = 'no'): Promise<void> {
    let isOver = false;
    const stop = this.alarms.after(time, () => {
      isOver = true;
      this.changed.wake();
    });
    await this.changed.wait(() => isOver, { signal, executed }).finally(stop);
  }

  /** Waits until a condition holds, the time is over or the client is closed. It never fails. */
  async linger(condition: () => boolean, until: number): Promise<void> {
    await this.changed.wait(condition, { until }).catch(nothing);
  }

  closedError(executed: Executed = 'no'): SinewError | undefined {
    if (!this.#isClosed) return undefined;
    const { error } = this.status.get();
    return new SinewError(error?.code ?? 'closed', error?.message ?? 'the client is closed', { executed });
  }

  timeoutError(executed: Executed = 'no'): SinewError {
    const { error } = this.status.get();
    const reason = this.link ? '' : `, because the client is not connected${error ? `: ${error.message}` : ''}`;
    return this.loginError(executed) ?? new SinewError('timed-out', `timed out${reason}`, { executed, cause: error });
  }

  /** The error for an operation that has waited in vain, if the client is not connected because of its login. */
  loginError(executed: Executed = 'no'): SinewError | undefined {
    const { error } = this.status.get();
    return error?.code === 'denied' ? new SinewError('denied', error.message, { executed, cause: error }) : undefined;
  }

  /** Makes all writes and calls fail that the former user has queued. */
  changeUser(user: object | undefined): void {
    this.user = user;
    for (const part of this.parts) part.loggedOut?.();
    this.wake();
  }

  /** Throws unless this user, who has queued a write or a call, is still logged in. */
  checkUser(user: object | undefined, executed: Executed = 'no'): void {
    if (!user || user !== this.user) throw new SinewError('denied', 'the user has logged out', { executed });
  }

  warn(warning: SinewError): void {
    try {
      this.config.onWarning(warning);
    } catch (error) {
      console.error(error);
    }
  }

  readonly listenerFailed = (cause: unknown): void => {
    this.warn(new SinewError('application', `a listener has failed: ${messageOf(cause)}`, { cause }));
  };

  /** Waits until the node has confirmed what is queued, says goodbye, and closes. */
  async shutDown(until: number): Promise<void> {
    await this.linger(() => [...this.parts].every((part) => part.isSettled !== false), until);

    const { link } = this;
    if (link) {
      this.#isLeaving = true;
      this.#sayGoodbye(link, 'Closed');
      await this.linger(() => link.hasEnded, until);
    }
    this.close();
  }

  /** Ends everything now. */
  close(error?: SinewError): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#stopWatching();
    this.reconnector.stop();
    this.#stopRoomTimer?.();

    // Nothing may be sent from here on, not even by a listener of the status.
    const { link } = this;
    this.link = undefined;
    this.status.set(error ? { state: 'closed', error } : { state: 'closed' });
    link?.end(error ?? new SinewError('closed', 'the client is closed'));

    for (const part of this.parts) part.closed?.(error);
    this.wake();

    // A program that only serves has no operation that could fail.
    if (error) this.warn(new SinewError(error.code, `the client is closed: ${error.message}`));
  }

  /**
   * Ends the link without waiting for the node. The client connects again, to the next server. Unless it
   * `isReturning`, its announcements leave all views at once, and the store remembers its writes for only a minute.
   */
  leave(error: SinewError, isReturning = [...this.parts].some((part) => part.mayRepeat)): void {
    const { link } = this;
    if (link) this.#sayGoodbye(link, isReturning ? 'Replaced' : 'Closed');
    link?.end(error);
  }

  #sayGoodbye(link: Link, type: 'Closed' | 'Replaced'): void {
    link.flush();
    link.isDraining = true;
    link.send({ type: 'Goodbye', reason: { type } });
    link.flush();
  }

  #failed(error: SinewError, isLast: boolean): void {
    this.#failingSince ??= now();
    if (isLast) {
      this.failure = error;
      this.failedRounds++;

      // A node that restarts is back sooner, and is not worth a warning.
      if (now() - this.#failingSince > 2 * this.config.connectTimeout && this.#warnedOf !== error.code) {
        this.#warnedOf = error.code;
        this.warn(new SinewError(error.code, `the client is not connected: ${error.message}`));
      }
    }

    const status = this.status.get();
    if (status.state !== 'connected' && status.error?.message !== error.message) {
      this.status.set({ state: status.state, error });
    }
    this.wake();
  }

  #attach(link: Link, server: string, welcome: Welcome, id: string): void {
    const liveness = new Liveness(link, this.alarms, Math.min(this.config.connectTimeout, welcome.idleTimeoutMs));
    link.handler = {
      frame: (kind, body) => {
        if (kind === CONTROL) this.#control(this.config.codec.readControl(body), link);
        else this.#frameHandlers[kind]?.(body, link);
      },
      received: (bytes) => {
        const time = now();
        liveness.received(bytes, time);
        link.clock.received(bytes);
        this.alarms.poll(time);
        this.wake();
      },
      starting: () => {
        liveness.noticeFreeze();
      },
      ended: (error) => {
        liveness.stop();
        this.#detach(link, error);
      },
    };

    link.clock.received(0);

    // The function for the token has returned the token of another user.
    if (this.id && this.id !== id) this.changeUser({});

    this.link = link;
    this.welcome = welcome;
    this.id = id;
    this.#liveness = liveness;
    this.#failingSince = undefined;
    this.#warnedOf = undefined;
    for (const part of this.parts) part.up?.(link, welcome);
    this.wake();
    this.status.set({ state: 'connected', server, node: welcome.node });
  }

  #detach(link: Link, error: SinewError): void {
    this.link = undefined;
    this.#liveness = undefined;
    for (const part of this.parts) part.down?.(link, error);
    if (this.#isLeaving) this.close();
    if (this.#isClosed || !this.user) return;

    this.reconnector.lost();
    this.status.set({ state: 'reconnecting', error });
    this.wake();
  }

  #control(message: Control | undefined, link: Link): void {
    if (message?.type === 'Goodbye') {
      const error = refused(message.reason);
      if (message.reason.type === 'Denied') this.close(error);
      else link.end(error);
    } else if (message?.type === 'Ping' && message.nonce !== LAST_PING) {
      link.send({ type: 'Pong', nonce: message.nonce });
    } else if (message?.type === 'Timing') {
      link.clock.handle(message.timing);
    } else if (message) {
      if (message.type === 'WatchEnded') this.#liveness?.answered(message.request);
      this.#controlHandlers.get(message.type)?.(message, link);
    }
  }
}
