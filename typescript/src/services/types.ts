import type { Lifetime } from '../core/feed.js';

/** The options that `announce` and `serve` have in common. */
export interface ServiceOptions extends Lifetime {
  /** One sentence of at most 256 bytes, by which `find` finds the service. */
  readonly about?: string | undefined;

  /** Up to 16 values with 4 KiB in total, which lookups return. */
  readonly metadata?: Readonly<Record<string, string>> | undefined;

  /**
   * How long the node keeps the service without a renewal, in milliseconds. Default: 5 minutes in a page, whose timers
   * may be slow, and otherwise the node's default. The service also ends with the connection.
   */
  readonly ttl?: number | undefined;
}

/** The options of `announce`. */
export interface AnnounceOptions extends ServiceOptions {
  /** Lets views of presence show the client's login, as the node has verified it. */
  readonly showLogin?: boolean | undefined;
}

/** One provider of a service. */
export interface Instance {
  readonly name: string;

  /** The id of the provider's node. */
  readonly node: string;

  /** The id of the providing client. */
  readonly provider: string;

  /** Tells apart the clients that share the id `provider`. It is a 64-bit number in decimal. */
  readonly instance: string;
  readonly region: string;
  readonly metadata: Readonly<Record<string, string>>;
}

/** The instances that a lookup has found, and whether there may be further ones. */
export type Instances = Instance[] & Pick<LookupReport, 'missing' | 'complete'>;

/** The providers of a service, and the nodes that may have further ones. */
export interface LookupReport {
  readonly providers: Instance[];

  /** The ids of up to 32 nodes that have not answered. */
  readonly missing: readonly string[];

  /** False if a node is missing, or if the providers do not fit into one answer. */
  readonly complete: boolean;
}

/** A service of the realm. */
export interface Service {
  readonly name: string;
  readonly instances: number;
  readonly nodes: number;
}

/** The number of a service's instances has changed, or an instance was replaced. */
export interface ServiceChange {
  readonly type: 'change';
  readonly name: string;

  /** 0 if the service is gone. */
  readonly instances: number;
}

/** Forget all services: the watch lists them again. */
export interface Resync {
  readonly type: 'resync';
}

/** A service that matches a question. */
export interface Match {
  readonly name: string;
  readonly about: string;

  /** From 0 to 1. It is comparable only within one search. */
  readonly fit: number;
  readonly instances: number;
  readonly metadata: Readonly<Record<string, string>>;
}

/** The services of the realm, sorted by name. */
export type Services = Service[] & {
  /** How many nodes are missing that may have further services or instances. */
  readonly missing: number;
};

/** The matches of a search, the best first. */
export type Found = Match[] & {
  /** The nodes that did not answer in time. */
  readonly missing: number;
};

/** How many other nodes know this client's subscriptions and services, and how many did not answer. */
export interface Settled {
  readonly nodes: number;
  readonly missing: number;
}
