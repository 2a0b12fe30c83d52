import { now } from '../core/alarms.js';
import type { Id } from '../wire/bytes.js';
import type { Variant } from '../wire/layout.js';
import type { ViewEvent } from '../wire/views.js';
import { type Row, Table } from './table.js';
import type { Presence } from './types.js';

/** How long an instance stays after its connection has ended, so that a reconnect within 5 s shows no leave. */
const GRACE = 6000;

/** A view remembers the versions of this many leases, those that have changed last. */
const MAX_VERSIONS = 4096;

/** @internal The entries of a view of presence. */
export class Instances extends Table<Presence> {
  readonly #byName: boolean;

  /** Whether the node has ended the list since the view was last opened. */
  #isListed = false;

  /** The latest version of each lease, also of those that have left, and the version of the next instance. */
  readonly #versions = new Map<string, Id>();
  #next: Variant<ViewEvent, 'Version'> | undefined;

  constructor(byName: boolean) {
    super();
    this.#byName = byName;
  }

  apply(event: ViewEvent): void {
    if (event.type === 'Version') this.#next = event;
    else if (event.type === 'Instance') this.#present(event);
    else if (event.type === 'Left') this.#left(this.#keyOf(event), event.mayReturn);
    else if (event.type === 'State') this.#listed();
    else throw new RangeError(`a view of presence has the event ${event.type}`);
  }

  override interrupt(): void {
    super.interrupt();
    this.#isListed = false;
    this.#next = undefined;

    // Meanwhile the view cannot learn that an instance has returned.
    for (const [key, row] of this.rows) this.removeAt(key, row, Infinity);
  }

  #keyOf({ name, provider, instance }: Variant<ViewEvent, 'Instance' | 'Left'>): string {
    // A space sorts before every character of a name, so the keys sort by name first.
    return this.#byName ? name : `${name} ${provider} ${instance}`;
  }

  #present(event: Variant<ViewEvent, 'Instance'>): void {
    const key = this.#keyOf(event);
    const row = this.rows.get(key);

    // A node that is behind will send the later state when it has caught up.
    if (this.#advance(event)) this.set(key, rowOf(event));
    else if (row) this.set(key, { ...row, until: Infinity });
  }

  /** Records the version of an instance. Returns `false` if the view has seen a later one. */
  #advance({ provider, instance }: Variant<ViewEvent, 'Instance'>): boolean {
    const next = this.#next;
    this.#next = undefined;
    if (!next) return true;

    const versions = this.#versions;
    const lease = `${provider} ${instance} ${next.lease}`;
    if ((versions.get(lease) ?? 0) > next.version) return false;

    versions.delete(lease);
    versions.set(lease, next.version);
    const [oldest] = versions.keys();
    if (oldest && versions.size > MAX_VERSIONS) versions.delete(oldest);
    return true;
  }

  #left(key: string, mayReturn: boolean): void {
    const row = this.rows.get(key);
    if (row && mayReturn) this.#removeSoon(key, row);
    else this.set(key, undefined);
  }

  #listed(): void {
    if (this.#isListed) return;
    this.#isListed = true;

    // After a node has restarted, the other clients may need longer to reconnect than this one.
    for (const [key, row] of this.rows) {
      if (!row.isConfirmed) this.#removeSoon(key, row);
    }
  }

  #removeSoon(key: string, row: Row<Presence>): void {
    this.removeAt(key, row, Math.min(row.until, now() + GRACE));
  }
}

function rowOf({ name, provider, instance, metadata, login }: Variant<ViewEvent, 'Instance'>): Row<Presence> {
  const entry = { name, provider, instance: String(instance), metadata: Object.fromEntries(metadata), login };

  // The order of the metadata means nothing.
  const pairs = metadata.map((pair) => JSON.stringify(pair)).sort();
  const version = JSON.stringify([provider, entry.instance, login]) + pairs.join('');

  return { entry, version, bytes: name.length + version.length, isConfirmed: true, until: Infinity };
}
