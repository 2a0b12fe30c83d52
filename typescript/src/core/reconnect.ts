import { hasTokenExpired } from '../causes.js';
import { hasCode, messageOf, SinewError } from '../errors.js';
import type { Config } from '../options.js';
import { randomBytes, randomId } from '../wire/bytes.js';
import type { Refusal } from '../wire/control.js';
import { nothing } from './abort.js';
import { type Alarms, now } from './alarms.js';
import { currentLogin, dial, type DialEvents, type Identity, type Login, type Welcome } from './dial.js';
import type { Link } from './link.js';

/** A connection that ends sooner counts as a failure, so that a node which drops its clients is not flooded. */
const STABLE_AFTER = 5000;

export interface ReconnectEvents {
  welcome(link: Link, server: string, welcome: Welcome, id: string): void;

  /** @param isLast - Whether this was the last server of a round. */
  failed(error: SinewError, isLast: boolean): void;

  /** No further attempt can succeed. */
  shutOut(error: SinewError): void;
}

/** Tries the servers in turn, for ever. After each round it pauses for a growing, random time. */
export class Reconnector {
  /** Selects the server, modulo their number. */
  turn = 0;

  readonly #identity: Identity = { secret: randomBytes(32), instance: randomId() };
  readonly #config: Config;
  readonly #alarms: Alarms;
  readonly #events: ReconnectEvents;
  #state: 'stopped' | 'pausing' | 'dialing' | 'connected' = 'stopped';
  #failures = 0;
  #connectedAt = 0;

  /** Why a node has refused the login in this round. It says more than the failure of a later server. */
  #denial: SinewError | undefined;

  /** Ends the current pause or attempt. */
  #cancel = nothing;

  constructor(config: Config, alarms: Alarms, events: ReconnectEvents) {
    this.#config = config;
    this.#alarms = alarms;
    this.#events = events;
  }

  start(): void {
    if (this.#state === 'stopped') this.#attempt();
  }

  stop(): void {
    this.#state = 'stopped';
    this.#cancel();
  }

  /** Ends a pause early. */
  hurry(): void {
    if (this.#state !== 'pausing') return;
    this.#cancel();
    this.#failures = 0;
    this.#attempt();
  }

  /** The connection has ended. */
  lost(): void {
    if (this.#state !== 'connected') return;
    if (now() - this.#connectedAt >= STABLE_AFTER) this.#failures = 0;
    this.#tryNext();
  }

  /** All links of a client are opened here, so they use the clock of the client's own copy of the package. */
  dial(server: string, login: Login | undefined, events: DialEvents): Link {
    return dial(this.#config, server, this.#identity, login, events);
  }

  /** Makes this link the client's connection. No attempt may be under way. */
  adopt(link: Link, server: string, welcome: Welcome, id: string): void {
    this.#state = 'connected';
    this.#connectedAt = now();
    this.#denial = undefined;
    this.#events.welcome(link, server, welcome, id);
  }

  #tryNext(): void {
    const { servers, minReconnectDelay, maxReconnectDelay } = this.#config;
    this.turn++;
    this.#failures++;

    const rounds = this.#failures / servers.length;
    const delay = Math.min(minReconnectDelay * 1.5 ** (rounds - 1), maxReconnectDelay) * (0.5 + Math.random() / 2);
    if (Number.isInteger(rounds)) {
      this.#state = 'pausing';
      this.#cancel = this.#alarms.after(delay, () => {
        this.#attempt();
      });
    } else {
      this.#attempt();
    }
  }

  #attempt(): void {
    const { servers, secret, connectTimeout } = this.#config;
    const server = servers[this.turn % servers.length] ?? '';
    let link: Link | undefined;
    let isOver = false;
    let stopTimer = nothing;

    const finish = (): void => {
      isOver = true;
      stopTimer();
      this.#cancel = nothing;
    };

    const failed = (error: SinewError, refusal?: Refusal): void => {
      if (isOver) return;
      finish();
      if (hasCode(error, 'denied')) this.#denial = error;

      const isLast = (this.#failures + 1) % servers.length === 0;
      const reason = this.#denial ?? error;
      if (isLast) this.#denial = undefined;
      if (this.#isFinal(reason, refusal, isLast)) {
        this.#events.shutOut(reason);
        return;
      }

      this.#events.failed(reason, isLast);
      if (this.#state === 'dialing') this.#tryNext();
    };

    const limitTime = (what: string): void => {
      stopTimer();
      stopTimer = this.#alarms.after(connectTimeout, () => {
        const error = new SinewError('connection', `${what} within ${connectTimeout} ms`);
        if (link) link.end(error);
        else failed(error);
      });
    };

    const open = (login: Login | undefined): void => {
      if (isOver) return;
      limitTime('no answer');
      link = this.dial(server, login, {
        failed,
        welcome: (opened, welcome, id) => {
          finish();
          this.adopt(opened, server, welcome, id);
        },
      });
    };

    this.#state = 'dialing';
    this.#cancel = () => {
      finish();
      link?.end(new SinewError('closed', 'the client is closed'));
    };

    // The token comes first, because the node waits only 3 s for a login.
    limitTime('the function for the token has not answered');
    Promise.resolve(secret && currentLogin(secret))
      .then(open)
      .catch((cause: unknown) => {
        const text = `cannot connect to ${server}: ${messageOf(cause)}`;
        failed(cause instanceof SinewError ? cause : new SinewError('connection', text, { cause }));
      });
  }

  #isFinal(error: SinewError, refusal: Refusal | undefined, isLast: boolean): boolean {
    const { secret } = this.#config;
    const hasFixedToken = typeof secret?.source === 'string' && secret.user === undefined;
    const hasExpired = hasFixedToken && hasTokenExpired(error.message);

    // A login that has never worked is a mistake, unless a function can return a better token.
    const isMistaken = isLast && this.#connectedAt === 0 && typeof secret?.source !== 'function';
    return refusal?.type === 'Denied' || (hasCode(error, 'denied') && (hasExpired || isMistaken));
  }
}
