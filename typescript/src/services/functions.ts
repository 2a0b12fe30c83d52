import { checkOptions } from '../check.js';
import { type Client, connectionOf } from '../client.js';
import type { Abortable, Lifetime } from '../core/feed.js';
import type { Timed } from '../topics/types.js';
import { Discovery } from './discovery.js';
import { Announcement, Leases, SERVICE_OPTIONS } from './lease.js';
import type { AnnounceOptions, Found, Instances, LookupReport, Services, Settled } from './types.js';
import { ServiceWatch, Watches } from './watch.js';

/** Announces a service that is reached by another protocol, or a name for views of presence. */
export async function announce(client: Client, name: string, options: AnnounceOptions = {}): Promise<Announcement> {
  checkOptions(options, [...SERVICE_OPTIONS, 'showLogin']);
  return new Announcement(connectionOf(client).use(Leases), name, options).open(options.signal);
}

/** Returns the instances of a service. It fails with `'not-found'` if there are none. */
export function lookup(client: Client, name: string, options: Timed = {}): Promise<Instances> {
  return connectionOf(client).use(Discovery).lookup(name, options);
}

/** Like {@link lookup}, but says whether the result is complete. Finding nothing is no error. */
export function lookupReport(client: Client, name: string, options: Timed = {}): Promise<LookupReport> {
  return connectionOf(client).use(Discovery).lookupReport(name, options);
}

/** Returns the services of the realm, sorted by name. */
export function services(client: Client, options: Timed = {}): Promise<Services> {
  return connectionOf(client).use(Discovery).services(options);
}

/** Yields the services whose names start with `prefix`, and then each change. */
export function watchServices(client: Client, prefix = '', options: Lifetime = {}): ServiceWatch {
  checkOptions(options, ['signal']);
  return new ServiceWatch(connectionOf(client).use(Watches), prefix, options.signal);
}

/** Ranks services by the words that they share with the question. Other nodes get `wait` to answer, or 4.5 s. */
export function find(
  client: Client,
  question: string,
  options: Abortable & { readonly wait?: number | undefined } = {},
): Promise<Found> {
  return connectionOf(client).use(Discovery).find(question, options);
}

/** Waits until all nodes know the subscriptions and services of the client. */
export function settle(client: Client, options: Timed = {}): Promise<Settled> {
  return connectionOf(client).use(Discovery).settle(options);
}
