// Lets one client outlive the logins of a page.

import { checkTimeout } from './check.js';
import { Client, connectionOf } from './client.js';
import { now } from './core/alarms.js';
import type { Connection, Renewal } from './core/connection.js';
import { invalid, SinewError } from './errors.js';
import { type ConnectOptions, NO_WEBSOCKET, type WebSocketConstructor } from './options.js';
import type { Timed } from './topics/types.js';

/** A node names the expiry of a token right after its welcome. If it has not within this time, there is none. */
const EXPIRY_WAIT = 1000;

/** Stands in for the missing class on a server that only renders a page, and never starts the client. */
function NoWebSocket(): never {
  throw invalid(NO_WEBSOCKET);
}

/**
 * Like {@link connect}, but the client does not connect before {@link start}. Until then it has no timer and no socket
 * of its own, so a module can create it before the user has logged in, or during server-side rendering.
 */
export function createClient(options: ConnectOptions = {}): Client {
  const isPlain = Object.prototype.toString.call(options) === '[object Object]';
  const lacksWebSocket = isPlain && !options.WebSocket && !('WebSocket' in globalThis);
  const WebSocket = NoWebSocket as unknown as WebSocketConstructor;

  const client = new Client(lacksWebSocket ? { ...options, WebSocket } : options);
  connectionOf(client).status.set({ state: 'connecting', isPaused: true });
  return client;
}

/**
 * Connects in the background, after {@link createClient} or {@link disconnect}. Otherwise it does nothing.
 *
 * @throws SinewError if the client is closed.
 */
export function start(client: Client): void {
  const connection = connectionOf(client);
  const closed = connection.closedError();
  if (closed) throw closed;
  if (!connection.status.get().isPaused) return;

  // What was queued before the very first start belongs to no earlier user, and is sent.
  if (!connection.user) connection.changeUser({});
  connection.reconnector.start();
  connection.status.set({ state: 'connecting' });
}

/**
 * Ends the connection at once, as at a logout, until the next {@link start}. Writes and calls that are still queued
 * fail with `'denied'`, and so do new ones until then. Subscriptions, services and readers go on after the start,
 * but yield nothing more that only the former user may read.
 * All views are emptied at once, and load again after the start. If another user logs in then, announcements end.
 */
export function disconnect(client: Client): void {
  const connection = connectionOf(client);
  if (connection.closedError()) return;

  // Without a user, the end of the link starts no reconnect.
  connection.user = undefined;
  connection.id = undefined;
  connection.reconnector.stop();
  connection.leave(new SinewError('connection', 'the user has logged out'));

  connection.changeUser(undefined);
  connection.status.set({ state: 'connecting', isPaused: true });
}

/**
 * Calls the function for the token now, and waits until the node has accepted the result. Its permissions then apply.
 * The connection stays open, unless the old token has no expiry. The default timeout is the `sendTimeout`.
 *
 * @throws SinewError with `'denied'` if the node refuses the token, as it does one of another user.
 */
export async function renewToken(client: Client, { timeout, signal }: Timed = {}): Promise<void> {
  const connection = connectionOf(client);
  const { secret, sendTimeout } = connection.config;
  if (typeof secret?.source !== 'function') throw invalid('renewToken needs a function as the option token');

  const { link, user } = connection;
  const patience = { until: now() + checkTimeout('timeout', timeout ?? sendTimeout), signal };
  const hasEnded = (): boolean => link?.hasEnded !== false;
  await connection.linger(() => hasEnded() || !!connection.renewal, Math.min(now() + EXPIRY_WAIT, patience.until));

  if (!hasEnded() && connection.renewal) {
    // A renewal that is under way may have fetched its token before this call.
    let begun: Renewal | undefined;
    const isAnswered = (): boolean => {
      const { renewal } = connection;
      if (hasEnded()) return true;
      if (begun && renewal !== begun && renewal?.problem) throw renewal.problem;
      if (begun) return renewal !== begun;

      const begin = renewal?.begin;
      if (begin) begun = renewal;
      begin?.();
      return false;
    };

    await connection.changed.wait(isAnswered, patience);
    if (!hasEnded()) return;
  }

  connection.checkUser(user);
  reconnect(connection);
  await client.ready({ timeout: Math.max(patience.until - now(), 0), signal });
}

/** Begins a new connection at once, for which the client fetches a new token. */
function reconnect(connection: Connection): void {
  const { reconnector, status } = connection;
  const mayConnect = (): boolean => !connection.closedError() && !status.get().isPaused && !connection.isPageLeaving;
  if (!mayConnect()) return;

  reconnector.stop();
  connection.leave(new SinewError('connection', 'the client logs in with a new token'), true);

  // A listener of the status may have disconnected the client.
  if (mayConnect()) reconnector.start();
}
