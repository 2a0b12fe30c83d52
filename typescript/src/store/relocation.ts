// Finds another node for a client whose own node answers, but does not reach the store.
//
// The client moves only if a second connection has reached the leader, and its own node then still does not. So it
// stays through an election, while the store is down everywhere, and on a slow link.

import { nothing } from '../core/abort.js';
import { now } from '../core/alarms.js';
import type { Connection, Part } from '../core/connection.js';
import { currentLogin, type Welcome } from '../core/dial.js';
import type { Link } from '../core/link.js';
import { SinewError } from '../errors.js';
import { Reader } from '../wire/bytes.js';
import { CONTROL, STREAM } from '../wire/frames.js';
import { readResponse, type Request, writeRequest } from '../wire/streams.js';

/** A read that the leader must confirm, and whose answer is empty. */
export const PROBE: Request = { type: 'List', name: undefined, pattern: undefined, after: '\u{10ffff}', stale: false };

/** The pause after a search that has found nothing doubles from the first to the second value. */
const FIRST_PAUSE = 500;
const LONGEST_PAUSE = 10_000;

/** How long the old node gets to confirm the last publishes. The client asks for that within a second. */
const SETTLE_TIME = 1500;

/** A node that sends more frames before the client has moved is passed over. */
const MAX_HELD_FRAMES = 64;

/** A second connection. It asks its node for the store, and carries nothing else until the client moves onto it. */
class Candidate {
  link: Link | undefined;
  greeting: { readonly welcome: Welcome; readonly id: string } | undefined;
  state: 'asking' | 'has-store' | 'useless' = 'asking';

  /** What the node has sent after its welcome, such as the expiry of the token. The connection gets it later. */
  readonly held: Uint8Array[] = [];

  readonly #connection: Connection;

  constructor(
    connection: Connection,
    readonly server: string,
  ) {
    this.#connection = connection;
    this.#dial().catch(this.decline);
  }

  readonly decline = (): void => {
    const { link } = this;
    this.state = 'useless';
    if (link && this.greeting) sayGoodbye(link, 'Closed');
    link?.end(new SinewError('closed', 'the connection is not needed'));
    this.#connection.changed.wake();
  };

  async #dial(): Promise<void> {
    const { config, reconnector } = this.#connection;
    const login = config.secret && (await currentLogin(config.secret));
    if (this.state === 'useless') return;

    this.link = reconnector.dial(this.server, login, {
      failed: this.decline,
      welcome: (link, welcome, id) => {
        this.greeting = { welcome, id };
        link.handler = { frame: this.#frame, ended: this.decline };

        // A load balancer may have chosen the same node, and the application may have returned another user's token.
        const isOther = welcome.node !== this.#connection.welcome?.node && id === this.#connection.id;
        if (isOther) writeRequest(link.batch(), 0, PROBE);
        else this.decline();
      },
    });
  }

  readonly #frame = (kind: number, body: Reader): void => {
    if (kind === STREAM) {
      const [, response] = readResponse(body);
      if (response.type !== 'Streams') this.decline();
      else this.state = 'has-store';

      this.#connection.changed.wake();
    } else if (kind === CONTROL) {
      const bytes = body.bytes();
      const isGoodbye = this.#connection.config.codec.readControl(new Reader(bytes))?.type === 'Goodbye';
      if (isGoodbye || this.held.push(bytes) > MAX_HELD_FRAMES) this.decline();
    }
  };
}

function sayGoodbye(link: Link, type: 'Closed' | 'Replaced'): void {
  link.flush();
  link.send({ type: 'Goodbye', reason: { type } });
  link.flush();
}

export class Relocation implements Part {
  readonly #connection: Connection;
  readonly #lacksStore: () => Promise<SinewError | undefined>;
  #candidate: Candidate | undefined;
  #isSearching = false;
  #failures = 0;
  #notBefore = 0;

  /** @param lacksStore - Asks the client's own node, and returns an error if that node reaches no leader. */
  constructor(connection: Connection, lacksStore: () => Promise<SinewError | undefined>) {
    this.#connection = connection;
    this.#lacksStore = lacksStore;
    connection.parts.add(this);
  }

  /** A request to the store is refused or slow. */
  readonly doubt = (): void => {
    const { link } = this.#connection;
    if (this.#isSearching || !link || link.isDraining || now() < this.#notBefore) return;

    this.#isSearching = true;
    void this.#search(link)
      .catch(nothing)
      .finally(() => {
        this.#candidate?.decline();
        this.#candidate = undefined;
        this.#isSearching = false;
      });
  };

  down(): void {
    // A page that is left, or a client that is closed, must have no WebSocket open.
    this.#candidate?.decline();
  }

  async #search(own: Link): Promise<void> {
    if (!(await this.#lacksStore())) {
      this.#failures = 0;
      return;
    }

    const candidate = await this.#find(own);
    const error = candidate && (await this.#lacksStore());
    if (error && (await this.#move(own, candidate, error))) {
      this.#failures = 0;
      return;
    }

    // The node's other clients are searching too.
    const pause = Math.min(FIRST_PAUSE * 2 ** this.#failures++, LONGEST_PAUSE);
    this.#notBefore = now() + pause * (0.5 + Math.random() / 2);
  }

  /** Tries each server once. The client's own address comes last, because it may be that of a load balancer. */
  async #find(own: Link): Promise<Candidate | undefined> {
    const connection = this.#connection;
    const { servers, connectTimeout } = connection.config;

    for (let step = 1; step <= servers.length && !own.hasEnded; step++) {
      const server = servers[(connection.reconnector.turn + step) % servers.length] ?? '';
      const candidate = new Candidate(connection, server);
      this.#candidate = candidate;

      await connection.linger(() => candidate.state !== 'asking', now() + connectTimeout);
      if (candidate.state === 'has-store') return candidate;
      candidate.decline();
    }
    return undefined;
  }

  async #move(own: Link, candidate: Candidate, error: SinewError): Promise<boolean> {
    const connection = this.#connection;
    const { reconnector } = connection;
    const { link, greeting, server } = candidate;
    if (!link || !greeting || candidate.state === 'useless' || own.isDraining) return false;

    // New work waits for the next link. Unanswered writes are repeated there, but publishes are not.
    const isSettled = (): boolean => [...connection.parts].every((part) => part.isSettled !== false || part.mayRepeat);
    own.isDraining = true;
    await connection.linger(() => own.hasEnded || isSettled(), now() + SETTLE_TIME);
    if (own.hasEnded) return false;

    // With this reason, the old node leaves the jobs of the client's workers alone.
    this.#candidate = undefined;
    sayGoodbye(own, 'Replaced');
    own.end(error);

    // The client has begun an ordinary reconnect. It goes on with that if the second connection has just ended.
    const isWanted = connection.status.get().state === 'reconnecting';
    if (link.hasEnded || !isWanted) {
      candidate.decline();
      return false;
    }

    reconnector.stop();
    reconnector.turn = connection.config.servers.indexOf(server);
    reconnector.adopt(link, server, greeting.welcome, greeting.id);
    for (const bytes of candidate.held) if (connection.link === link) link.handler?.frame(CONTROL, new Reader(bytes));
    return true;
  }
}
