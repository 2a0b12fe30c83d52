import { checkNumber, checkOptions, checkText, checkTimeout } from './check.js';
import { invalid, type SinewError } from './errors.js';
import { BASIC_MESSAGES, codecOf, type Control } from './wire/control.js';
import { choice } from './wire/layout.js';

/** The part of a WebSocket that the client uses. The class of a browser and that of the package `ws` both have it. */
export interface WebSocketLike {
  binaryType: string;
  readonly bufferedAmount: number;
  readonly protocol: string;
  send(data: Uint8Array): void;
  close(): void;
  addEventListener(type: 'open' | 'message' | 'error' | 'close', listener: (event: unknown) => void): void;

  /** Ends the connection without waiting for the peer. Browsers do not have it. */
  terminate?(): void;
}

/** A class that opens WebSockets. */
export type WebSocketConstructor = new (url: string, protocol: string) => WebSocketLike;

/** The options of {@link connect}. All times are milliseconds. */
export interface ConnectOptions {
  /**
   * The HTTP listeners of one or more nodes, which are tried in turn: `ws://host:4700`, `wss://host/path`, the same
   * with `http` or `https`, `host:4700`, or in a page a path such as `/sinew`. A host alone has the port 4700. A string
   * may list several, with commas between them. Default: `ws://127.0.0.1:4700`.
   */
  readonly servers?: string | URL | readonly (string | URL)[] | undefined;

  /** The WebSocket class, for a platform that has no global one, such as Node.js 20. */
  readonly WebSocket?: WebSocketConstructor | undefined;

  /**
   * A token, or a function that returns the current token. The function is called before each connection, and when
   * half of the token's time is left. A newer token keeps the connection open.
   */
  readonly token?: string | (() => string | PromiseLike<string>) | undefined;

  /** The name of a login with a password. */
  readonly user?: string | undefined;

  /** The password of `user`. */
  readonly password?: string | undefined;

  /** Allows sending a password or token over `ws://` to another host. The login must allow that too. */
  readonly plain?: boolean | undefined;

  /** The name that `sinew clients` shows. */
  readonly name?: string | undefined;

  /** Connects only to nodes of this realm. Default: the realm of the node. */
  readonly realm?: string | undefined;

  /** How long a server may take to accept the client, and a silent node to answer a probe. Default: 5 s. */
  readonly connectTimeout?: number | undefined;

  /** How long `close` waits for running handlers, and then for the node. Default: 5 s. */
  readonly closeTimeout?: number | undefined;

  /** The timeout of calls that have none of their own. Default: 10 s. */
  readonly callTimeout?: number | undefined;

  /**
   * How long a request to a stream, bucket or queue is repeated. The default is 10 s, and a read then goes on for as
   * long as its response keeps arriving over a slow link.
   */
  readonly streamTimeout?: number | undefined;

  /** How long `publish`, `flush`, `serve` and `announce` wait for a node that is away or behind. Default: 20 s. */
  readonly sendTimeout?: number | undefined;

  /** The first pause after all servers have failed. Each further pause is 1.5 times as long. Default: 100 ms. */
  readonly minReconnectDelay?: number | undefined;

  /** The longest such pause. Default: 5 s. */
  readonly maxReconnectDelay?: number | undefined;

  /** The most open calls without a stream. Further calls wait. Default: 256. */
  readonly maxCalls?: number | undefined;

  /** The most publishes that await a report. Further ones wait. Default: 4,096. */
  readonly maxInFlight?: number | undefined;

  /** The largest argument, result or item of a call, in bytes. Default: 64 MiB. */
  readonly maxCallBytes?: number | undefined;

  /**
   * Gets the problems that no operation can throw, such as dropped messages, an exception in a handler, a revoked
   * login, or an outage that lasts for twice the `connectTimeout`. By default they are written to the console.
   */
  readonly onWarning?: ((warning: SinewError) => void) | undefined;
}

/** @internal */
export interface Secret {
  readonly user: string | undefined;
  readonly source: NonNullable<ConnectOptions['token']>;
}

/** @internal */
export type Config = ReturnType<typeof configure>;

/** @internal */
export const NO_WEBSOCKET =
  'this platform has no global WebSocket. On Node.js 20, install the package "ws" and pass its class: ' +
  'import { WebSocket } from "ws"; connect({ WebSocket })';

/** @internal */
export const LOOPBACK = /^(localhost|.+\.localhost|127(\.\d+){3}|\[::1\])$/;

/** @internal Whether the traffic to a server crosses a network without encryption. */
export function isExposed({ protocol, hostname }: URL): boolean {
  return protocol === 'ws:' && !LOOPBACK.test(hostname);
}

/** @internal Checks the options, and fills in the defaults. */
export function configure(options: ConnectOptions) {
  if (typeof options !== 'object' || options instanceof URL || Array.isArray(options)) {
    throw invalid('connect takes an object, as in connect({ servers: "ws://127.0.0.1:4700" })');
  }

  const WebSocket = options.WebSocket ?? (globalThis as { WebSocket?: WebSocketConstructor }).WebSocket;
  if (!WebSocket) throw invalid(NO_WEBSOCKET);

  const servers = [options.servers ?? 'ws://127.0.0.1:4700']
    .flat()
    .flatMap<unknown>((server) => (typeof server === 'string' ? server.split(',') : server))
    .map(parseServer);
  if (servers.length === 0) throw invalid('the list of servers is empty');

  const secret = secretOf(options);
  const exposed = servers.find(isExposed);
  if (secret && exposed && !options.plain) {
    throw invalid(`${exposed.href} is not encrypted: use wss:// for a password or token, or set plain: true`);
  }

  const config = {
    WebSocket,
    servers: servers.map(({ href }) => href),
    name: checkText('name', options.name ?? '', 128, true),
    realm: checkText('realm', options.realm ?? '', 64, true),
    connectTimeout: checkNumber('connectTimeout', options.connectTimeout ?? 5000, 1),
    closeTimeout: checkTimeout('closeTimeout', options.closeTimeout ?? 5000),
    callTimeout: checkNumber('callTimeout', options.callTimeout ?? 10_000, 1),
    streamTimeout: checkTimeout('streamTimeout', options.streamTimeout ?? 10_000),
    sendTimeout: checkTimeout('sendTimeout', options.sendTimeout ?? 20_000),
    minReconnectDelay: checkNumber('minReconnectDelay', options.minReconnectDelay ?? 100, 1),
    maxReconnectDelay: checkNumber('maxReconnectDelay', options.maxReconnectDelay ?? 5000, 1),
    maxCalls: checkNumber('maxCalls', options.maxCalls ?? 256, 1),
    maxInFlight: checkNumber('maxInFlight', options.maxInFlight ?? 4096, 1),
    maxCallBytes: checkNumber('maxCallBytes', options.maxCallBytes ?? 64 << 20, 1),
    onWarning: options.onWarning ?? logWarning,
  };
  checkOptions(options, [...(Object.keys(config) as (keyof typeof config)[]), 'token', 'user', 'password', 'plain']);

  // It knows the other messages only after `useAllMessages`.
  const codec = codecOf<Control>(choice(BASIC_MESSAGES));
  return { ...config, codec, secret, readsCountSilence: options.streamTimeout === undefined };
}

function parseServer(server: unknown): URL {
  const text = String(server).trim();
  const page = (globalThis as { location?: { href: string; protocol: string } }).location;
  const isBare = !text.includes('://') && !text.startsWith('/');

  let url: URL;
  try {
    url = new URL(isBare ? `${page?.protocol === 'https:' ? 'wss' : 'ws'}://${text}` : text, page?.href);
  } catch (error) {
    throw invalid(`"${text}" is no address of a server`, error);
  }

  if (!/^(ws|http)s?:$/.test(url.protocol)) {
    throw invalid(`cannot use ${url.protocol}//: name the node's HTTP listener, such as ws://127.0.0.1:4700`);
  }

  // The parser of URLs takes a number, such as a port alone, for a short form of an IP address.
  const isNumber = /^[\d.]+$/.test(url.hostname) && !text.startsWith('/') && !text.includes(url.hostname);
  if (isNumber || !(typeof server === 'string' || server instanceof URL)) {
    throw invalid(`"${text}" is no address of a server, such as ws://127.0.0.1:4700`);
  }
  if (url.username || url.password) throw invalid('pass a login as user and password, and not in the address');

  if (isBare && !/^[^/]*:\d+(\/|$)/.test(text)) url.port = '4700';
  url.protocol = url.protocol.replace('http', 'ws');
  url.hash = '';
  return url;
}

function secretOf({ token, user, password }: ConnectOptions): Secret | undefined {
  if ((user === undefined) !== (password === undefined)) throw invalid('user and password are needed together');
  if (token !== undefined && user !== undefined) throw invalid('pass either a token, or a user and password');

  const source = token ?? password;
  return source === undefined ? undefined : { user, source };
}

function logWarning({ message, cause }: SinewError): void {
  console.warn(`sinew: ${message}`, ...(cause === undefined ? [] : [cause]));
}
